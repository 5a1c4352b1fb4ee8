/* Preloaded into a server (LD_PRELOAD): redirects its connections to the ports SLOW_NETWORK_PORTS=FIRST-LAST from 127.0.0.1 to
 * 127.0.0.2, where the program `delay` of testing/limits listens.
 *
 * A member has one address for listening and for its peers, so the configuration cannot name a relay. Not every kernel has netem. */

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int first = 1, last;

__attribute__((constructor)) static void load(void) {
    const char *ports = getenv("SLOW_NETWORK_PORTS");
    if (ports) sscanf(ports, "%d-%d", &first, &last);
}

static void redirect(in_port_t port, uint32_t *host) {
    if (ntohs(port) >= first && ntohs(port) <= last && ntohl(*host) == INADDR_LOOPBACK) *host = htonl(INADDR_LOOPBACK + 1);
}

int connect(int socket, const struct sockaddr *address, socklen_t length) {
    union {
        struct sockaddr_in6 v6;
        struct sockaddr_in v4;
    } to = {0};
    if (length > sizeof to) return (int)syscall(SYS_connect, socket, address, length);
    memcpy(&to, address, length);
    if (to.v4.sin_family == AF_INET) redirect(to.v4.sin_port, &to.v4.sin_addr.s_addr);
    /* Java uses IPv6 sockets for both protocols. */
    if (to.v6.sin6_family == AF_INET6 && IN6_IS_ADDR_V4MAPPED(&to.v6.sin6_addr)) redirect(to.v6.sin6_port, &to.v6.sin6_addr.s6_addr32[3]);
    return (int)syscall(SYS_connect, socket, &to, length);
}
