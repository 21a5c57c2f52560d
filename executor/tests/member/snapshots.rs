//! Creates snapshots of a real etcd with seeded random contents, and serves them to executors over
//! HTTP.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;

use etcd_admin::pages::sample::{read_buckets, write_buckets};
use etcd_client::{
    AlarmAction, AlarmType, Client, CompactionOptions, DeleteOptions, Permission,
    PutOptions,
};
use fastrand::Rng;
use sha2::{Digest, Sha256};

use crate::executor::Executor;
use crate::sandbox::{CLIENT_PORT, Sandbox};

/// Runs `work` with a client of the sandbox's member.
pub(crate) fn with_client<T>(
    sandbox: &Sandbox,
    work: impl AsyncFnOnce(Client) -> T,
) -> T {
    let url = format!("http://{}:{CLIENT_PORT}", sandbox.host());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async { work(Client::connect([url], None).await.unwrap()).await })
}

/// Returns a snapshot with random contents, made by the etcd in the directory `binaries`, as if on
/// a host with this page size. It has users, roles, leases, an alarm, large values, deleted keys
/// and many free pages.
pub(crate) fn random_snapshot(
    binaries: &Path,
    page_size: usize,
    rng: &mut Rng,
) -> Vec<u8> {
    let sandbox = Sandbox::with_etcd(binaries);
    let spec = sandbox.spec("source");
    Executor::answering(&sandbox, &spec).stop();
    // Rewrite the database with the wanted page size, which bbolt then keeps for the existing file.
    let database = sandbox.data().join("member/snap/db");
    let buckets = read_buckets(&File::open(&database).unwrap()).unwrap();
    write_buckets(File::create(&database).unwrap(), &buckets, page_size).unwrap();

    let executor = Executor::answering(&sandbox, &spec);
    with_client(&sandbox, async |mut client| {
        fill_with_random_data(&mut client, rng).await.unwrap()
    });
    let file = sandbox.path().join("snapshot.db");
    sandbox.save_snapshot(&file);
    executor.stop();
    fs::read(file).unwrap()
}

async fn fill_with_random_data(
    client: &mut Client,
    rng: &mut Rng,
) -> Result<(), etcd_client::Error> {
    for number in 0..rng.usize(1..4) {
        let name = format!("app-{number}");
        client.role_add(&*name).await?;
        let permission = Permission::read_write(&*name).with_prefix();
        client.role_grant_permission(&*name, permission).await?;
        client.user_add(&*name, "password", None).await?;
        client.user_grant_role(&*name, &*name).await?;
    }
    // The number of leases ranges from a bbolt bucket that is stored inline to one with branch
    // pages.
    let mut leases = Vec::new();
    for _ in 0..rng.choice([1, 20, 200]).unwrap() {
        leases.push(client.lease_grant(3600, None).await?.id());
    }

    for number in 0..rng.usize(10..30) {
        let value = vec![b'f'; rng.usize(..200_000)];
        client.put(format!("freed/{number}"), value, None).await?;
    }
    write_keys(client, &leases, rng).await?;
    let all = DeleteOptions::new().with_prefix();
    let deleted = client.delete("freed/", Some(all)).await?;
    let revision = deleted.header().unwrap().revision();
    let physical = CompactionOptions::new().with_physical();
    client.compact(revision, Some(physical)).await?;
    write_keys(client, &leases, rng).await?;
    // An in-place restore rewrites the leaf page with the newest revision, so vary that revision: a
    // deletion, a small value or a large value.
    match rng.u8(..3) {
        0 => drop(client.delete("key/0", None).await?),
        1 => drop(client.put("last", "small", None).await?),
        _ => drop(client.put("last", vec![b'l'; 1_400_000], None).await?),
    }
    client
        .alarm(AlarmAction::Activate, AlarmType::Nospace, None)
        .await
        .map(drop)
}

async fn write_keys(
    client: &mut Client,
    leases: &[i64],
    rng: &mut Rng,
) -> Result<(), etcd_client::Error> {
    client.put("key/0", "first", None).await?;
    for _ in 0..rng.usize(50..200) {
        let key = format!("key/{}", rng.usize(1..100));
        if rng.u8(..8) == 0 {
            client.delete(key, None).await?;
            continue;
        }
        let longest = rng.choice([0, 100, 100, 3_000, 3_000, 70_000]).unwrap();
        let value = vec![rng.alphabetic() as u8; rng.usize(..=longest)];
        let lease = if rng.bool() {
            *rng.choice(leases).unwrap()
        } else {
            0
        };
        client
            .put(key, value, Some(PutOptions::new().with_lease(lease)))
            .await?;
    }
    Ok(())
}

/// Damages a snapshot's database and recomputes its checksum, as if the damage had occurred before
/// the snapshot was taken.
pub(crate) fn damaged_at_source(
    snapshot: &[u8],
    damage: impl FnOnce(&mut [u8]),
) -> Vec<u8> {
    let mut database = snapshot[..snapshot.len() - Sha256::output_size()].to_vec();
    damage(&mut database);
    database.extend(Sha256::digest(&database));
    database
}

/// Serves the snapshot over HTTP in place of the scheduler, but without encryption. Returns the
/// snapshot's URL.
pub(crate) fn serve(snapshot: Vec<u8>) -> String {
    const MAX_REQUESTS: usize = 16;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/snapshot.db", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut connection in listener.incoming().take(MAX_REQUESTS).flatten() {
            let mut request = BufReader::new(&connection).lines().map_while(Result::ok);
            request.find(String::is_empty);
            let head = format!(
                "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
                snapshot.len()
            );
            // Ignore write errors, since the test may have killed the executor.
            let _ = connection.write_all(&[head.as_bytes(), &snapshot].concat());
        }
    });
    url
}
