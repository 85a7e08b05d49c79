// Makes a process listen on the IPv4 address in BIND_ADDRESS instead of on all addresses.
// scripts/measuring/rocketmq.py and tests/src/rocketmq.rs preload this library into Apache
// RocketMQ's servers.
//
// A proxy in local mode names the leader's address with the proxy's own gRPC port. All nodes
// therefore need the same port, and the proxy has no setting for the address that it listens on.

#include <arpa/inet.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int bind(int socket, const struct sockaddr *address, socklen_t length) {
    const char *own = getenv("BIND_ADDRESS");
    struct sockaddr_in narrowed;
    if (own && address->sa_family == AF_INET) {
        narrowed = *(const struct sockaddr_in *)address;
        if (narrowed.sin_addr.s_addr == INADDR_ANY) {
            narrowed.sin_addr.s_addr = inet_addr(own);
            address = (const struct sockaddr *)&narrowed;
        }
    }
    return (int)syscall(SYS_bind, socket, address, length);
}
