// The wall clock of clocks.c, for a node that lives years in the past.

#include "../clocks.c"

#include <pthread.h>

// The kernel compares a deadline with the true time. RocksDB's timer would find each of its deadlines passed, and spin.
int pthread_cond_timedwait(pthread_cond_t *restrict condition, pthread_mutex_t *restrict mutex,
                           const struct timespec *restrict deadline) {
    struct timespec true_deadline = {deadline->tv_sec - seconds_off(), deadline->tv_nsec};
    return pthread_cond_clockwait(condition, mutex, CLOCK_REALTIME, &true_deadline);
}
