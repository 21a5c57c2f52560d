//! `etcd-executor`: a Mesos agent starts it, and it runs one etcd member.

#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    etcd_executor::run()
}
