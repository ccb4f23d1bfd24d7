/* An LD_PRELOAD library that binds outgoing IPv4 connections to SOURCE_ADDRESS. Any address in
 * 127.0.0.0/8 works without privileges. The program must not bind those sockets itself.
 *
 *     LD_PRELOAD=source.so SOURCE_ADDRESS=127.0.0.2 PROGRAM ARGUMENT...
 */
#define _DEFAULT_SOURCE
#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

static struct sockaddr_in source = {.sin_family = AF_INET};

__attribute__((constructor)) static void read_address(void) {
    const char *address = getenv("SOURCE_ADDRESS");
    if (!address || inet_pton(AF_INET, address, &source.sin_addr) != 1) {
        fputs("SOURCE_ADDRESS: no IPv4 address\n", stderr);
        _exit(1);
    }
}

int connect(int socket, const struct sockaddr *to, socklen_t length) {
    if (to->sa_family == AF_INET && bind(socket, (struct sockaddr *)&source, sizeof source)) return -1;
    return (int)syscall(SYS_connect, socket, to, length);
}
