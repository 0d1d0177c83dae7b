# Lets tests shorten the registry's timers; see tests/src/timers.rs.
services:
  registry:
    environment:
      TEST_TIMER_DIVISOR:
