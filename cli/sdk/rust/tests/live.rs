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
        assert_eq!(graph.list_graphs().await?, ["g"]);
        graph.delete("g").await
    })
}
