/* Configures the two C libraries beneath the program. Rust would need `unsafe` for either. */

/* Overrides jemalloc's weak symbol: freed pages go back to the system after a second (decision 11). */
const char *_rjem_malloc_conf = "narenas:4,dirty_decay_ms:1000,muzzy_decay_ms:0";

#include <features.h>

#if defined(STATIC) && defined(__GLIBC__)
#include <nss.h>

/* A static program crashes when it loads the NSS modules of another glibc. This makes every library in it resolve names with the
 * built-in readers of /etc/hosts and DNS, and ignore nsswitch.conf (decision 37). */
__attribute__((constructor)) static void load_no_nss_modules(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("services", "files");
    __nss_configure_lookup("passwd", "files");
}
#endif
