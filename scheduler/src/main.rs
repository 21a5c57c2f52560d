//! `etcd-scheduler`: a Mesos framework that runs one etcd cluster.

#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    etcd_scheduler::main()
}
