// The hooks that libFuzzer normally gets from a sanitizer's runtime, which stable Rust lacks.

#include <signal.h>
#include <string.h>

void __sanitizer_weak_hook_memcmp(void *caller, const void *left, const void *right, size_t length, int result);

// Rust compares strings with bcmp. libFuzzer learns keywords from the operands.
int __wrap_bcmp(const void *left, const void *right, size_t length) {
  int result = memcmp(left, right, length);
  __sanitizer_weak_hook_memcmp(__builtin_return_address(0), left, right, length, result);
  return result;
}

__attribute__((constructor)) static void prepare_signals(void) {
  // Rust's `main` ignores SIGPIPE, but libFuzzer supplies its own `main`.
  signal(SIGPIPE, SIG_IGN);
  // After a stack overflow, the handler that saves the input needs another stack.
  static char memory[1 << 18];
  sigaltstack(&(stack_t){.ss_sp = memory, .ss_size = sizeof memory}, NULL);
  // libFuzzer's handler uses that stack only if the action that it replaces did.
  sigaction(SIGSEGV, &(struct sigaction){.sa_handler = SIG_DFL, .sa_flags = SA_ONSTACK}, NULL);
}
