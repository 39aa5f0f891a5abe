// Joins two network namespaces by a pair of tun devices, delays each packet, and counts round trips. It needs no netem.
//
//   relay DEVICE CLIENT_NAMESPACE SERVER_NAMESPACE ONE_WAY_DELAY_NS
//
// Each byte on stdin is answered with a line: the round trips, and the client's packets with data. It ends with stdin.
//
// Round trips are the longest chain "request, answer, request, ..." in which each packet was sent after the one before had
// arrived, over all connections. So requests that travel together count once, whatever the protocol.
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <linux/if_tun.h>
#include <linux/virtio_net.h>
#include <net/if.h>
#include <netinet/in.h>
#include <poll.h>
#include <sched.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { MAX_PACKET_BYTES = 65536 + sizeof(struct virtio_net_hdr), NS_PER_S = 1000000000 };

struct packet {
    struct packet *next;
    int64_t due_ns;
    uint64_t chain; // the round trips that led to this packet; 0 if it has no data
    size_t length;
    unsigned char bytes[MAX_PACKET_BYTES];
};

struct side {
    int device;
    struct packet *first, *last; // on their way from this side
    uint64_t chain;              // the longest one that has arrived here
    uint64_t packets;
};

// Packets are used again, since fresh memory costs page faults.
static struct packet *spare;

static int64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * NS_PER_S + now.tv_nsec;
}

static int open_device(const char *name, const char *namespace) {
    int target = open(namespace, O_RDONLY);
    if (target < 0 || setns(target, CLONE_NEWNET) < 0) err(1, "cannot enter %s", namespace);
    close(target);
    // As with a network card, the kernel passes 64 KiB at a time, and computes no checksums.
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI | IFF_VNET_HDR};
    snprintf(request.ifr_name, sizeof request.ifr_name, "%s", name);
    int device = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (device < 0 || ioctl(device, TUNSETIFF, &request) < 0 || ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4) < 0)
        err(1, "cannot create the device %s", name);
    return device;
}

static bool has_tcp_data(const struct packet *packet) {
    const unsigned char *ip = packet->bytes + sizeof(struct virtio_net_hdr);
    size_t length = packet->length - sizeof(struct virtio_net_hdr);
    if (length < 40 || ip[0] >> 4 != 4 || ip[9] != IPPROTO_TCP) return false;
    size_t ip_header = (ip[0] & 15) * 4, tcp_header = (ip[ip_header + 12] >> 4) * 4;
    return length > ip_header + tcp_header;
}

static void take(struct side *from, bool is_client, int64_t delay_ns) {
    if (!spare && !(spare = calloc(1, sizeof *spare))) err(1, "cannot hold a packet");
    struct packet *packet = spare;
    ssize_t length = read(from->device, packet->bytes, sizeof packet->bytes);
    if (length < 0 && errno == EAGAIN) return;
    if (length < 0) err(1, "cannot read a packet");
    spare = packet->next;
    packet->next = NULL;
    packet->length = length;
    packet->due_ns = now_ns() + delay_ns;
    packet->chain = 0;
    if (has_tcp_data(packet)) {
        packet->chain = from->chain + is_client;
        from->packets++;
    }
    *(from->first ? &from->last->next : &from->first) = packet;
    from->last = packet;
}

static void deliver(struct side *from, struct side *to) {
    while (from->first && from->first->due_ns <= now_ns()) {
        struct packet *packet = from->first;
        from->first = packet->next;
        // EIO: the device is not up yet.
        if (write(to->device, packet->bytes, packet->length) < 0 && errno != EIO) err(1, "cannot deliver a packet");
        if (packet->chain > to->chain) to->chain = packet->chain;
        packet->next = spare;
        spare = packet;
    }
}

// NULL if no packet is on its way.
static struct timespec *until_due(const struct packet *one, const struct packet *other, struct timespec *wait) {
    if (!one || (other && other->due_ns < one->due_ns)) one = other;
    if (!one) return NULL;
    int64_t left_ns = one->due_ns - now_ns();
    *wait = left_ns > 0 ? (struct timespec){left_ns / NS_PER_S, left_ns % NS_PER_S} : (struct timespec){0, 0};
    return wait;
}

int main(int count, char **arguments) {
    if (count != 5) errx(2, "usage: relay DEVICE CLIENT_NAMESPACE SERVER_NAMESPACE ONE_WAY_DELAY_NS");
    int64_t delay_ns = atoll(arguments[4]);
    int home = open("/proc/self/ns/net", O_RDONLY);
    struct side client = {.device = open_device(arguments[1], arguments[2])};
    struct side server = {.device = open_device(arguments[1], arguments[3])};
    if (setns(home, CLONE_NEWNET) < 0) err(1, "cannot return to the first namespace");
    // A wire does not wait for a core.
    prctl(PR_SET_TIMERSLACK, 1);
    if (sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){.sched_priority = 1}) < 0)
        warn("the delay will grow under load: no real-time priority");

    struct pollfd inputs[] = {{client.device, POLLIN, 0}, {server.device, POLLIN, 0}, {STDIN_FILENO, POLLIN, 0}};
    for (;;) {
        struct timespec wait;
        if (ppoll(inputs, 3, until_due(client.first, server.first, &wait), NULL) < 0) err(1, "cannot wait");
        if (inputs[0].revents) take(&client, true, delay_ns);
        if (inputs[1].revents) take(&server, false, delay_ns);
        deliver(&client, &server);
        deliver(&server, &client);
        if (inputs[2].revents) {
            char byte;
            if (read(STDIN_FILENO, &byte, 1) != 1) return 0;
            printf("%" PRIu64 " %" PRIu64 "\n", client.chain, client.packets);
            fflush(stdout);
        }
    }
}
