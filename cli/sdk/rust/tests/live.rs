//! Against the empty node at MOON_URL, which tests/sdk/test_packages.py starts. Each test has keys of its own.

use std::time::Duration;

use moondb::*;

fn with_client(test: impl AsyncFnOnce(MoonClient) -> Result<()>) -> Result<()> {
    let url = std::env::var("MOON_URL").expect("MOON_URL names an empty node");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { test(MoonClient::connect(url).await?).await })
}

/// Twenty documents on a line: `<index>:<n>` is at (n, 0), and links to the last one.
async fn fill(client: &mut MoonClient, index: &str) -> Result<()> {
    let extra_schema = &[("title", "TEXT"), ("kind", "TAG"), ("n", "NUMERIC SORTABLE"), ("links", "TAG")];
    let options = VectorIndexOptions { prefix: &format!("{index}:"), extra_schema, ..VectorIndexOptions::new(2, Metric::L2) };
    client.vector().create_index(index, options).await?;
    for n in 0..20u8 {
        let (title, kind) = (if n == 7 { "a ripe kiwi" } else { "a pear" }, if n % 2 == 0 { "even" } else { "o-d|d}" });
        let key = format!("{index}:{n}");
        client
            .hset_multiple(&key, &[("title", title), ("kind", kind), ("n", &n.to_string()), ("links", &format!("{index}:19"))])
            .await?;
        client.hset(&key, "vec", encode_vector(&[n.into(), 0.0])).await?;
    }
    Ok(())
}

fn keys(hits: &[SearchResult]) -> Vec<&str> {
    hits.iter().map(|hit| hit.key.as_str()).collect()
}

#[test]
fn vectors() -> Result<()> {
    with_client(async |mut client| {
        fill(&mut client, "v").await?;
        let vector = client.vector();
        let hits = vector.search("v", &[0.0, 0.0], 15).await?;
        assert_eq!((hits.len(), hits[2].key.as_str(), hits[2].score), (15, "v:2", 4.0));
        assert_eq!(decode_vector(&hits[2].fields.get::<Vec<u8>>("vec")?), Some(vec![2.0, 0.0]));
        let filter = format!("@kind:{{{}}}", escape("o-d|d}"));
        let options = SearchOptions { filter: Some(&filter), return_fields: Some(&["n"]), ..Default::default() };
        assert_eq!(keys(&vector.search_opts("v", &[0.0, 0.0], 2, options).await?), ["v:1", "v:3"]);
        assert_eq!(keys(&vector.recommend("v", &["v:4", "v:6"], &[], 1).await?), ["v:5"]);
        assert_eq!(keys(&vector.navigate("v", &[0.0, 0.0], 2, 1, "links").await?), ["v:0", "v:19"]);
        assert!(vector.search("v", &[0.0], 1).await.is_err());
        let info = vector.index_info("v").await?;
        assert_eq!((info.num_docs, info.dimension), (20, Some(2)));
        vector.drop_index("v", false).await?;
        assert!(!vector.list_indexes().await?.contains(&"v".into()) && client.exists("v:0").await?);
        assert!(client.info().await?.contains_key(&"moon_version"));
        Ok(())
    })
}

#[test]
fn text() -> Result<()> {
    with_client(async |mut client| {
        fill(&mut client, "t").await?;
        let text = client.text();
        let hits = text.search("t", &any_word("-kiwi (really)?"), 0, 10).await?;
        assert!(keys(&hits) == ["t:7"] && hits[0].score > 0.0);
        let fused = text.hybrid_search("t", "kiwi", &[0.0, 0.0], 2, SearchOptions::default()).await?;
        assert_eq!((keys(&fused), fused[0].fields.get("n")?), (vec!["t:7", "t:0"], 7));
        let steps = Aggregation::default().group_by(&["@kind"]).reduce("SUM", &["@n"], "sum").sort_by(&["@sum", "DESC"], 5);
        let rows = text.aggregate("t", "*", &steps).await?;
        assert_eq!((rows.len(), rows[0].get("sum")?), (2, 100));
        Ok(())
    })
}

#[test]
fn cache_and_session() -> Result<()> {
    with_client(async |mut client| {
        fill(&mut client, "c").await?;
        let (cache, session) = (client.cache(), client.session());
        assert_eq!(keys(&session.search("c", "seen", &[0.0, 0.0], 2).await?), ["c:0", "c:1"]);
        assert_eq!(keys(&session.search("c", "seen", &[0.0, 0.0], 2).await?), ["c:2", "c:3"]);
        assert!(session.expire("seen", Duration::from_secs(900)).await? && session.clear("seen").await?);
        cache.store("c:*1", &[0.0, 9.0], &[("answer", "42")], Some(Duration::from_secs(900))).await?;
        assert!(matches!(cache.lookup("c", "c:*", &[0.0, 9.0], 0.0, 3).await?, CacheLookup::Hit(hit) if hit.key == "c:*1"));
        assert!(matches!(cache.lookup("c", "c:*", &[0.0, 8.0], 0.5, 3).await?, CacheLookup::Miss(near) if near.len() == 3));
        assert!(matches!(cache.lookup("c", "c:ann:", &[0.0, 9.0], 0.5, 2).await?, CacheLookup::Miss(near) if keys(&near) == ["c:0"]));
        assert_eq!(cache.scan_keys("c:*").await?.len(), 1);
        assert!(client.ttl("c:*1").await?.raw() > 0 && cache.invalidate("c:*1").await?);
        Ok(())
    })
}

#[test]
fn graph() -> Result<()> {
    with_client(async |client| {
        let graph = client.graph();
        let name = GraphValue::from(r#"Io\" }) DELETE n //"#);
        let io = graph.add_node("g", "Big moon", &[("name", name.clone())]).await?;
        let jupiter = graph.add_node("g", "Planet", &[]).await?;
        graph.add_edge("g", io, jupiter, "ORBITS", &[("days", 1.75.into())]).await?;
        assert!(graph.add_edge("g", io, 999, "ORBITS", &[]).await.is_err());
        let found = graph.neighbors("g", jupiter, Some("ORBITS"), 1).await?;
        assert_eq!(found, [GraphNode { id: io, labels: vec!["Big moon".into()], properties: [("name".into(), name)].into() }]);
        let value = GraphValue::from(vec![true.into(), GraphValue::Null, GraphValue::Map([("a".into(), 2.0.into())].into())]);
        let result = graph.ro_query("g", "MATCH ()-[e]->() RETURN e, $v AS v", &[("v", value.clone())]).await?;
        assert!(matches!(&result.rows[0][0], GraphValue::Edge(edge) if edge.edge_type == "ORBITS" && edge.dst == jupiter));
        assert_eq!((result.headers[1].as_str(), &result.rows[0][1]), ("v", &value));
        assert!(graph.list_graphs().await?.contains(&"g".into()));
        graph.delete("g").await
    })
}

const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn transactions() -> Result<()> {
    with_client(async |mut client| {
        client.mq().create("x:q", QueueOptions::default()).await?;
        let mut tx = client.txn().read_committed().begin().await?;
        let mut escaped = tx.clone();
        tx.set("x:n", 1).await?;
        tx.mq().publish("x:q", &[("n", 1)], PushOptions::default()).await?;
        assert!(tx.exists("x:n").await? && !client.exists("x:n").await? && tx.txn().begin().await.is_err());
        tx.commit().await?;
        assert!(escaped.set("x:n", 50).await.is_err());
        assert_eq!(client.mq().peek("x:q", 5).await?.len(), 1);

        client.txn().begin().await?.set("x:n", 60).await?;
        let mut tx = client.txn().begin().await?;
        tx.set("x:n", 70).await?;
        tx.abort().await?;

        let rival = client.clone();
        let add_ten = move |mut tx: MoonClient| {
            let mut rival = rival.clone();
            async move {
                let value = tx.incr("x:n", 10).await?;
                if value < 15 {
                    rival.incr("x:n", 1).await?;
                }
                Ok(value)
            }
        };
        assert!(is_conflict(&client.txn().attempts(2).run(&add_ten).await.unwrap_err()));
        assert_eq!(client.get_int("x:n").await?, Some(3));
        assert_eq!(tokio::spawn(async move { client.txn().run(add_ten).await }).await.unwrap()?, 15);
        Ok(())
    })
}

#[test]
fn queues() -> Result<()> {
    with_client(async |client| {
        let (mq, consumer) = (client.mq(), client.mq());
        mq.create("q", QueueOptions { max_delivery: Some(2), lease: Some(HOUR), ..Default::default() }).await?;
        assert_eq!(mq.pop("q", 1, Some(Duration::from_nanos(1))).await?, []);
        let waiting = tokio::spawn(async move { consumer.pop("q", 5, Some(Duration::ZERO)).await });
        while !waiting.is_finished() && client.info().await?.get("blocked_clients") == Some(0) {}
        let id = mq.push("q", &[("delay", b"\xff")]).await?;
        let first = waiting.await.unwrap()?;
        assert_eq!((&first[0].id, first[0].fields.get::<Vec<u8>>("delay")?), (&id, vec![255]));
        assert_eq!((mq.extend("q", &first, HOUR).await?, mq.nack("q", &first, Duration::ZERO).await?), (1, 1));
        let second = mq.pop("q", 1, Some(HOUR)).await?;
        assert_eq!((mq.ack("q", &first).await.unwrap_err().code(), second[0].deliveries), (Some("LEASEEXPIRED"), Some(2)));
        mq.nack("q", &second, Duration::ZERO).await?;
        assert_eq!((mq.dlq_len("q").await?, mq.dlq_read("q", 5).await?.len(), mq.dlq_replay("q", 5).await?), (1, 1, 1));
        assert_eq!(mq.ack("q", &mq.pop("q", 1, None).await?).await?, 1);
        let later = PushOptions { delay: HOUR, dedup: "once" };
        assert_eq!(mq.push_opts("q", &[("n", 1)], later).await?, mq.push_opts("q", &[("n", 2)], later).await?);
        mq.trigger("q", "wake", None).await?;
        mq.trigger_command("q", &["INCR", "q:woken"], Some(HOUR)).await?;
        let info = mq.info("q").await?;
        assert_eq!((info.get("delayed")?, info.get("trigger")?), (1, "command".to_string()));
        mq.drop("q", true).await
    })
}

#[test]
fn workspaces() -> Result<()> {
    with_client(async |mut client| {
        let workspaces = client.workspace();
        let id = workspaces.create("acme", WorkspaceOptions { token: Some("s3cret"), ..Default::default() }).await?;
        workspaces.set_quota(&id, Quota { keys: Some(2), ..Default::default() }).await?;
        assert!(client.in_workspace(&id, Some("wrong")).await.is_err());
        let mut tenant = client.in_workspace(&id, Some("s3cret")).await?;
        tenant.set("w:a", 1).await?;
        tenant.txn().run(|mut tx| async move { tx.set("w:b", 1).await }).await?;
        assert!(tenant.set("w:c", 1).await.unwrap_err().to_string().contains("quota"));
        assert_eq!((client.keys("w:*").await?.len(), workspaces.info(&id).await?.get("keys")?), (0, 2));
        assert_eq!(tenant.workspace().list().await?[0].name, "acme");
        workspaces.drop(&id).await
    })
}

#[test]
fn history() -> Result<()> {
    with_client(async |mut client| {
        let past = client.temporal();
        past.retain("p:", HOUR).await?;
        client.text().create_temporal_index("words", "h:", &[("note", "TEXT")], HOUR).await?;
        let options = VectorIndexOptions { prefix: "h:", retain: Some(HOUR), ..VectorIndexOptions::new(1, Metric::L2) };
        client.vector().create_index("points", options).await?;
        client.hset_multiple("h:1", &[("note", b"tea".to_vec()), ("vec", encode_vector(&[1.0]))]).await?;
        client.set("p:n", 4).await?;
        let then = past.snapshot_at().await?;
        client.incr("p:n", 5).await?;
        client.del("h:1").await?;
        assert_eq!((past.get("p:n", then).await?, past.get::<i64>("p:none", then).await?), (Some(4), None));
        let last = past.history("p:n", HistoryOptions { count: Some(1), reverse: true, ..Default::default() }).await?;
        assert_eq!((last[0].command.as_str(), &last[0].args), ("INCRBY", &vec![b"5".to_vec()]));
        assert_eq!((past.restore("p:n", then).await?, client.get_int("p:n").await?), (true, Some(4)));
        assert!(past.rules().await?.iter().any(|rule| rule.get::<String>("prefix").is_ok_and(|prefix| prefix == "p:")));
        assert_eq!(keys(&client.text().search_as_of("words", "tea", 0, 5, then).await?), ["h:1"]);
        let options = SearchOptions { as_of: Some(then), ..Default::default() };
        assert_eq!(keys(&client.vector().search_opts("points", &[0.0], 5, options).await?), ["h:1"]);
        past.invalidate(Entity::Node(client.graph().add_node("staff", "Person", &[]).await?), "staff", Some(2000)).await?;
        for (time, rows) in [(1999, 1), (2000, 0)] {
            assert_eq!(client.graph().query_at("staff", "MATCH (n) RETURN n", &[], time).await?.rows.len(), rows);
        }
        past.retain("p:", Duration::ZERO).await
    })
}

#[test]
fn changes() -> Result<()> {
    with_client(async |mut client| {
        let cdc = client.cdc();
        cdc.create_slot("sink", "$").await?;
        client.set("cdc:k", b"\xff").await?;
        let options = ReadOptions { prefix: Some("cdc:"), ..Default::default() };
        let batch = cdc.read("@sink", ReadOptions { block: Some(HOUR), ..options }).await?;
        let event = &batch.events[0];
        assert_eq!((event.command.as_str(), event.db, event.seq, event.total), ("SET", 0, 1, 1));
        assert_eq!(event.args, [&b"cdc:k"[..], b"\xff"]);
        cdc.advance_slot("sink", &batch.cursor).await?;
        assert_eq!(cdc.read("@sink", options).await?.events, []);
        assert_eq!(cdc.list_slots().await?[0].get::<String>("cursor")?, batch.cursor);
        cdc.drop_slot("sink").await
    })
}
