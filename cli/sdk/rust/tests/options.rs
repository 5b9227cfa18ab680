//! JSON, pushed changes and the rarer options, against the node or cluster at MOON_URL. Each test has keys of its own.

use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::try_join3;
use moondb::serde_json::{Value, json};
use moondb::*;

fn with_client(test: impl AsyncFnOnce(MoonClient) -> Result<()>) -> Result<()> {
    let url = std::env::var("MOON_URL").expect("MOON_URL names an empty node");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { test(MoonClient::connect(url).await?).await })
}

fn keys(hits: &[SearchResult]) -> Vec<&str> {
    hits.iter().map(|hit| hit.key.as_str()).collect()
}

#[test]
fn documents() -> Result<()> {
    with_client(async |client| {
        let (json, document) = (client.json(), json!({"name": "Zoë", "n": 1, "tags": ["a"], "deep": {"n": "x"}}));
        json.set("u", &document).await?;
        assert!(
            !json.set_at("u", "$", &1, SetCondition::Missing).await?
                && !json.set_at("v", "$", &1, SetCondition::Existing).await?
        );
        assert_eq!(json.mget::<Value>(&["u", "v"]).await?, [Some(document), None]);
        assert_eq!(json.append("u", "$.tags", &["b", "c"]).await?, [Some(3)]);
        assert_eq!(json.increment("u", "$..n", 1.5).await?, [Some(2.5), None]);
        json.merge("u", "$", &json!({"deep": null})).await?;
        assert_eq!(json.delete("u", "$.tags[2]").await?, 1);
        assert_eq!(json.get("u").await?, Some(json!({"name": "Zoë", "n": 2.5, "tags": ["a", "b"]})));
        assert_eq!(json.select::<String>("u", "$.tags[*]").await?, ["a", "b"]);
        assert!(json.get::<u8>("u").await.is_err() && json.select::<Value>("u", "name").await.is_err());

        let extra_schema = &[("$.kind AS kind", "TAG")];
        let options = VectorIndexOptions { prefix: "j:", extra_schema, ..VectorIndexOptions::new(2, Metric::L2) };
        client
            .vector()
            .create_index_opts("j", options, IndexTuning { on: KeyType::Json, algorithm: "FLAT", ..Default::default() })
            .await?;
        for n in 0..4 {
            json.set(&format!("j:{n}"), &json!({"vec": [n, 0], "kind": if n % 2 == 1 { "odd" } else { "even" }})).await?;
        }
        let odd = SearchOptions { filter: Some("@kind:{odd}"), ..Default::default() };
        assert_eq!(keys(&client.session().search_opts("j", "j-seen", &[0.0, 0.0], 1, odd).await?), ["j:1"]);
        assert_eq!(keys(&client.session().search_opts("j", "j-seen", &[0.0, 0.0], 1, odd).await?), ["j:3"]);
        Ok(())
    })
}

#[test]
fn searches() -> Result<()> {
    with_client(async |mut client| {
        let extra_schema = &[("title", "TEXT"), ("sparse_vec", "SPARSE")];
        let options = VectorIndexOptions { prefix: "o:", field: "e", extra_schema, ..VectorIndexOptions::new(2, Metric::L2) };
        client.vector().create_index_opts("o", options, IndexTuning { ef_runtime: Some(50), ..Default::default() }).await?;
        for (n, title) in (0u8..).zip(["ripe kiwi", "pear", "plum"]) {
            client.cache().field("e").store(&format!("o:{n}"), &[n.into(), 0.0], &[("title", title)], None).await?;
        }
        client.hset("o:2", "sparse_vec", encode_sparse(&[(9, 1.0), (7, 0.5)])).await?;
        let text = client.text();
        let marked = TextSearchOptions { highlight: Some(&["title"]), return_fields: Some(&["title"]), ..Default::default() };
        assert_eq!(text.search_opts("o", "kiwi", marked).await?[0].fields.get::<String>("title")?, "ripe <b>kiwi</b>");
        let bare = text.search_opts("o", "kiwi", TextSearchOptions { return_fields: Some(&[]), ..Default::default() }).await?;
        assert_eq!((keys(&bare), bare[0].fields.0.len()), (vec!["o:0"], 0));
        let search = SearchOptions { field: "e", ..Default::default() };
        for (weights, best) in [([1.0, 0.0, 0.0], "o:0"), ([0.0, 1.0, 0.0], "o:1"), ([0.0, 0.0, 1.0], "o:2")] {
            let hybrid = HybridOptions { search, sparse: Some(&[(7, 1.0)]), weights: &weights, ..Default::default() };
            assert_eq!(keys(&text.hybrid_search_opts("o", "kiwi", &[1.0, 0.0], 1, hybrid).await?), [best]);
        }
        let steps =
            Aggregation::default().load(&["@title"]).sort_by(&["@title", "ASC"], 3).limit(1, 1).timeout(Duration::from_secs(60));
        assert_eq!(text.aggregate("o", "*", &steps).await?[0].get::<String>("title")?, "plum");
        assert_eq!(keys(&client.vector().recommend_by("o", &["o:0"], &[], 1, Some("e")).await?), ["o:1"]);
        assert!(matches!(client.cache().field("e").lookup("o", "o:", &[2.0, 0.0], 0.1, 1).await?, CacheLookup::Hit(_)));
        assert_eq!(client.cache().invalidate_prefix("o:").await?, 3);
        text.drop_index("o", false).await
    })
}

#[test]
fn graph_vectors() -> Result<()> {
    with_client(async |client| {
        let graph = client.graph();
        for (key, vector) in [("a", [1.0, 0.0]), ("b", [3.0, 4.0]), ("c", [0.0, 1.0])] {
            graph.add_node_with_vector("near", "N", &[("_key", key.into())], "vec", &vector).await?;
        }
        graph.add_edge("near", 0, 1, "R", &[]).await?;
        graph.add_edge("near", 2, 1, "S", &[]).await?;
        let hits = graph.vsearch("near", 0, 2, 5, &[0.0, 1.0], VsearchOptions::default()).await?;
        assert_eq!((hits.len(), &hits[0]), (2, &GraphHit { id: 2, score: 1.0, hops: 2 }));
        let outwards = VsearchOptions { direction: Direction::Out, field: Some("vec"), edge_type: None };
        assert_eq!(graph.vsearch("near", 0, 2, 5, &[0.0, 1.0], outwards).await?.len(), 1);
        assert_eq!(client.vector().expand(&["a"], 5, "near").await?, [("b".into(), 1), ("c".into(), 2)]);

        client.temporal().retain("near", Duration::from_secs(600)).await?;
        let then = GraphTime { as_of: Some(client.temporal().snapshot_at().await?), valid_at: None };
        graph.query("near", "MATCH (n) DETACH DELETE n").await?;
        assert_eq!(graph.query_in_time("near", "MATCH (n) RETURN n", &[], then).await?.rows.len(), 3);
        Ok(())
    })
}

#[test]
fn pushed_changes() -> Result<()> {
    with_client(async |mut client| {
        let cdc = client.cdc();
        cdc.create_slot("pushed", "$").await?;
        let options = SubscribeOptions { prefix: Some("pushed:"), credit: Some(1), ..Default::default() };
        let mut changes = cdc.subscribe("@pushed", options).await?;
        assert!(tokio::time::timeout(Duration::from_millis(50), changes.next_batch()).await.is_err());
        for n in ["1", "2", "3"] {
            client.set(format!("pushed:{n}"), n).await?;
            assert_eq!(changes.next_batch().await?.events[0].args[1], n.as_bytes());
        }
        drop(changes); // The last batch is not acknowledged.
        let read = ReadOptions { prefix: Some("pushed:3"), block: Some(Duration::from_secs(60)), ..Default::default() };
        assert_eq!(cdc.read_envelopes("@pushed", read).await?.1[0]["after"]["key"], "pushed:3");
        cdc.drop_slot("pushed").await?;
        assert!(cdc.subscribe("@none", options).await.is_err());
        Ok(())
    })
}

#[test]
fn pages() -> Result<()> {
    with_client(async |client| {
        let part = ("$.parts[*]['e m'] AS part", "VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2");
        let extra_schema = &[("$.title AS title", "TEXT"), ("$.price AS price", "NUMERIC"), part];
        let options = VectorIndexOptions { prefix: "p:", extra_schema, ..VectorIndexOptions::new(2, Metric::L2) };
        client.vector().create_index_opts("p", options, IndexTuning { on: KeyType::Json, ..Default::default() }).await?;
        for n in 0..6 {
            let document = json!({"title": "lamp", "price": 9 - n, "vec": [n, 0], "parts": [{"e m": [0, n]}]});
            client.json().set(&format!("p:{n}"), &document).await?;
        }
        let (order, second) = (Some(SortBy::Ascending("price")), TextSearchOptions { offset: 2, limit: 2, ..Default::default() });
        for page in [
            client.text().search_page("p", "lamp", second, order).await?,
            client.text().hybrid_search_page("p", "lamp", &[0.0, 0.0], HybridOptions::default(), 2..4, order).await?,
            client.vector().search_page("p", &[0.0, 0.0], 6, SearchOptions::default(), 2..4, order).await?,
        ] {
            assert_eq!((page.total, keys(&page.hits)), (6, vec!["p:3", "p:2"]));
            assert_eq!(page.hits[0].document::<Value>()?, json!({"title": "lamp", "price": 6, "parts": [{}]}));
        }
        Ok(())
    })
}

#[test]
fn a_pipeline_keeps_the_order_of_its_calls() -> Result<()> {
    with_client(async |client| {
        let calls = |batch: MoonClient| async move {
            let (json, graph) = (batch.json(), batch.graph());
            let all =
                try_join3(json.set("piped", &[1]), json.get::<Vec<u8>>("piped"), graph.query("piped-g", "CREATE (n:N) RETURN n"));
            Ok((all.await?, batch))
        };
        let (((), read, created), ended) = client.pipeline(calls).await?;
        assert_eq!(read, Some(vec![1]));
        assert!(matches!(&created.rows[0][0], GraphValue::Node(node) if node.labels == ["N"]));
        assert!(ended.json().get::<Value>("piped").await.is_err());
        assert!(client.pipeline(|batch| async move { batch.json().get::<Value>("piped-g").await }).await.is_err());
        Ok(())
    })
}

#[test]
fn dates_are_parameters() -> Result<()> {
    with_client(async |client| {
        for (value, cypher) in [
            (GraphValue::date("2025-03-29"), "date({year: 2025, month: 3, day: 29})"),
            ((UNIX_EPOCH - Duration::from_millis(250)).into(), "datetime('1969-12-31T23:59:59.75Z')"),
            (Duration::from_millis(1500).into(), "duration({milliseconds: 1500})"),
        ] {
            let result = client.graph().query_with_params("dates", &format!("RETURN $v = {cypher}"), &[("v", value)]).await?;
            assert_eq!(result.rows, [[GraphValue::Bool(true)]], "{cypher}");
        }
        Ok(())
    })
}
