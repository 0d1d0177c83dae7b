"""Stops the thread of a node that votes. The rest of its process goes on, and reports.

Usage: mute.py PID
"""

import ctypes
import os
import sys
import time
from contextlib import suppress

# linux/ptrace.h, linux/wait.h
PTRACE_CONT = 7
PTRACE_SEIZE =  0x4206
PTRACE_INTERRUPT = 0x4207
WALL = 0x40000000


def find_engine(pid):
    """Returns the thread, once the node has started it."""
    while True:
        for thread in os.listdir(f"/proc/{pid}/task"):
            # Other threads come and go.
            with suppress(FileNotFoundError, ProcessLookupError), open(f"/proc/{pid}/task/{thread}/comm", encoding="utf-8") as name:
                if name.read().strip() == "engine":
                    return int(thread)
        time.sleep(0.01)


def main():
    """Holds the thread until the process ends."""
    thread = find_engine(sys.argv[1])
    libc = ctypes.CDLL(None, use_errno=True)
    libc.ptrace.argtypes = [ctypes.c_long] * 4
    if libc.ptrace(PTRACE_SEIZE, thread, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "ptrace")
    # Outside a system call, the thread may hold a lock that heartbeats need.
    while True:
        libc.ptrace(PTRACE_INTERRUPT, thread, 0, 0)
        os.waitpid(thread, WALL)
        with open(f"/proc/{thread}/syscall", encoding="utf-8") as call:
            if not call.read().startswith("-1"):
                break
        libc.ptrace(PTRACE_CONT, thread, 0, 0)
        time.sleep(0.01)
    status = 0
    while os.WIFSTOPPED(status) or status == 0:
        _, status = os.waitpid(thread, WALL)


main()
