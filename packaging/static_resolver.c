/* Makes a static program resolve host names only through /etc/hosts and DNS, which are built into glibc 2.34 and newer.
 *
 * Otherwise glibc loads the modules that /etc/nsswitch.conf names, such as myhostname. They bring the system's own glibc
 * into the process, and a lookup then crashes it. */
#include <nss.h>

__attribute__((constructor)) static void use_built_in_resolvers(void) {
    __nss_configure_lookup("hosts", "files dns");
}
