//! Against the cluster at MOON_URL, which tests/sdk/test_packages.py starts: three primaries, each with two replicas.

use std::time::Duration;

use moondb::redis::{cmd, pipe};
use moondb::*;

/// One hash tag for each primary. MOON_URL is the primary of the first.
const TAGS: [&str; 3] = ["{b}", "{c}", "{a}"];
const SLOT_OF_A: u16 = 15495;
const OPTIONS: ConnectOptions = ConnectOptions {
    timeout: Duration::from_secs(60),
    follow_cluster: true,
    seeds: &[],
    failover_timeout: Duration::from_secs(60),
};

fn variable(name: &str) -> String {
    std::env::var(name).expect("tests/sdk/test_packages.py sets it")
}

async fn only(url: &str) -> Result<MoonClient> {
    MoonClient::connect_opts(url, ConnectOptions { follow_cluster: false, ..OPTIONS }).await
}

async fn keys_and_pipelines(client: &mut MoonClient) -> Result<()> {
    let keys: Vec<_> = (0..50).map(|n| format!("k{n}")).collect();
    keys.iter().fold(&mut pipe(), |batch, key| batch.set(key, key)).exec_async(client).await?;
    assert_eq!(client.run::<Vec<String>>(cmd("MGET").arg(&keys)).await?, keys);
    assert_eq!(client.cache().invalidate_prefix("k").await?, 50);
    assert_eq!(pipe().atomic().incr("{a}1", 1).incr("{a}2", 2).query_async::<(u8, u8)>(client).await?, (1, 2));
    assert!(client.run::<()>(&cmd("MULTI")).await.unwrap_err().to_string().contains("pipe().atomic()"));
    assert!(client.run::<()>(cmd("SELECT").arg(1)).await.unwrap_err().to_string().contains("database in the URL"));
    assert!(client.run::<()>(cmd("WAIT").arg((1, 1))).await.unwrap_err().to_string().contains("pipe()"));
    pipe().cmd("SELECT").arg(1).set("{a}1", 7).exec_async(client).await?;
    assert_eq!(pipe().cmd("PING").ignore().get("{a}1").query_async::<(u8,)>(client).await?, (1,));
    let redirected = only(&variable("MOON_URL")).await?.get("a").await;
    assert_eq!(redirected.unwrap_err().code(), Some("MOVED"));

    client.run::<()>(cmd("ACL").arg(("SETUSER", "narrow", "on", ">pw", "~*", "+get", "+set", "+dbsize"))).await?;
    let url = variable("MOON_URL").replace("://", "://narrow:pw@");
    for tag in TAGS {
        // Retry, because the new ACL user takes a moment to reach the other nodes.
        for attempt in 0.. {
            match async { MoonClient::connect_opts(&*url, OPTIONS).await?.set(tag, tag).await }.await {
                Ok(()) => break,
                Err(error) => assert!(attempt < 600, "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    let mut narrow = MoonClient::connect_opts(url, OPTIONS).await?;
    for tag in TAGS.iter().chain(&TAGS) {
        assert_eq!(narrow.get(tag).await?.as_deref(), Some(*tag));
    }
    assert!(narrow.run::<u64>(&cmd("DBSIZE")).await.unwrap_err().to_string().contains("one node only"));
    Ok(())
}

async fn transactions(client: &mut MoonClient) -> Result<()> {
    for tag in TAGS {
        let (key, queue) = (format!("{tag}n"), format!("{tag}queue"));
        client.mq().create(&queue, QueueOptions::default()).await?;
        let mut tx = client.txn().begin().await?;
        tx.incr(&key, 1).await?;
        tx.mq().publish(&queue, &[("n", 1)], PushOptions::default()).await?;
        assert_eq!(client.get(&key).await?, None);
        tx.commit().await?;
        assert_eq!(client.mq().pop(&queue, 1, Some(Duration::from_secs(60))).await?.len(), 1);
    }
    let keyless_first = |mut tx: MoonClient| async move { tx.ping().await.and(tx.incr("{a}n", 1).await) };
    assert_eq!(client.txn().run(keyless_first).await?, 2);
    assert_eq!(client.txn().key("{a}").attempts(1).run(keyless_first).await?, 3);
    let two_nodes = client.txn().run(|mut tx| async move { tx.incr("{a}n", 1).await.and(tx.incr("{b}n", 1).await) }).await;
    assert_eq!(two_nodes?, 2);
    for spread in [false, true] {
        let id = client.workspace().create("acme", WorkspaceOptions { spread, ..Default::default() }).await?;
        let tenant = client.in_workspace(&id, None).await?;
        for n in 0..12 {
            assert_eq!(tenant.txn().run(|mut tx| async move { tx.incr(format!("k{n}"), 1).await }).await?, 1);
        }
        assert_eq!(tenant.cache().scan_keys("k").await?.len(), 12);
    }
    Ok(())
}

async fn slot_move(client: &mut MoonClient) -> Result<()> {
    let (mut source, target) = (only(&variable("MOON_THIRD_URL")).await?, only(&variable("MOON_URL")).await?);
    let id: String = target.run(cmd("CLUSTER").arg("MYID")).await?;
    let mut tx = client.txn().begin().await?;
    tx.incr("{a}never", 1).await?;
    source.run::<()>(cmd("CLUSTER").arg(("MIGRATESLOTS", "SLOTSRANGE", SLOT_OF_A, SLOT_OF_A, "NODE", id))).await?;
    for count in 1.. {
        assert_eq!(client.incr("{a}plain", 1).await?, count);
        assert_eq!(client.txn().run(|mut tx| async move { tx.incr("{a}in", 1).await }).await?, count);
        if source.get("a").await.is_err_and(|error| error.code() == Some("MOVED")) {
            break;
        }
    }
    assert!(is_conflict(&tx.commit().await.unwrap_err()));
    assert_eq!(client.txn().run(|mut tx| async move { tx.incr("{a}never", 1).await }).await?, 1);
    Ok(())
}

async fn failover(client: &mut MoonClient) -> Result<()> {
    assert!(client.cdc().read("$", ReadOptions::default()).await.unwrap_err().to_string().contains("create_slot"));
    client.cdc().create_slot("audit", "$").await?;
    let mut changes =
        client.cdc().subscribe("@audit", SubscribeOptions { prefix: Some("{b}late"), ..Default::default() }).await?;
    let id = client.workspace().create("acme", WorkspaceOptions::default()).await?;
    let mut tenant = client.in_workspace(&id, None).await?;
    let queues = client.mq();
    let consumer = tokio::spawn(async move { queues.pop("{b}queue", 1, Some(Duration::ZERO)).await });
    let mut tx = client.txn().begin().await?;
    assert_eq!((tx.incr("{b}n", 1).await?, tenant.incr("n", 1).await?), (3, 1));

    assert!(std::process::Command::new("sh").args(["-c", &format!("kill -9 {}", variable("MOON_PID"))]).status()?.success());
    while only(&variable("MOON_URL")).await.is_ok() {}
    assert!(is_conflict(&tx.incr("{b}n", 1).await.unwrap_err()));
    assert_eq!((client.incr("{b}n", 1).await?, tenant.incr("n", 1).await?), (3, 2));
    client.txn().run(|mut tx| async move { tx.set("{b}late", 1).await }).await?;
    assert_eq!(changes.next_batch().await?.events[0].args[0], b"{b}late");
    client.mq().push("{b}queue", &[("n", 2)]).await?;
    assert_eq!(consumer.await.expect("the consumer ends")?.len(), 1);

    let third = variable("MOON_THIRD_URL");
    let seeds = &[third.trim_start_matches("redis://")];
    let mut late = MoonClient::connect_opts(variable("MOON_URL"), ConnectOptions { seeds, ..OPTIONS }).await?;
    assert_eq!(late.get("{b}n").await?.as_deref(), Some("3"));
    changes.close().await
}

#[test]
fn follows_a_cluster() -> Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut client = MoonClient::connect_opts(variable("MOON_URL"), OPTIONS).await?;
        assert!(client.is_cluster());
        keys_and_pipelines(&mut client).await?;
        transactions(&mut client).await?;
        slot_move(&mut client).await?;
        failover(&mut client).await
    })
}
