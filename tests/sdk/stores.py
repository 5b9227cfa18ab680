"""The LangChain and LlamaIndex stores. test_packages.py runs this with pytest where the frameworks are installed."""
import os

import pytest
from langchain_core.embeddings import DeterministicFakeEmbedding
from langchain_tests.integration_tests import VectorStoreIntegrationTests
from llama_index.core import MockEmbedding, VectorStoreIndex
from llama_index.core.schema import NodeRelationship, RelatedNodeInfo, TextNode
from llama_index.core.vector_stores import MetadataFilter, MetadataFilters, VectorStoreQuery
from moondb.integrations import langchain, llamaindex

URL = os.environ["MOON_URL"]
TEXTS = ["ripe kiwi", "green pear", "sour lemon"]
METADATA = [{"owner": "a,b}|{*", "year": 2020}, {"owner": "A", "year": 2021, "tags": ["x", "y"]}, {"owner": "a", "year": 2022}]


class TestLangChainStandardSuite(VectorStoreIntegrationTests):
    @pytest.fixture
    def vectorstore(self):
        store = langchain.MoonVectorStore(self.get_embeddings(), url=URL)
        yield store
        store.clear()


@pytest.mark.parametrize("metric", ["COSINE", "L2"])
def test_langchain(metric):
    embedding = DeterministicFakeEmbedding(size=16)
    langchain.MoonVectorStore.from_texts(TEXTS, embedding, METADATA, ids=list("012"), index_name=metric, url=URL, metric=metric, numeric_fields=["year"])
    store = langchain.MoonVectorStore(embedding, metric, url=URL)

    def ids(wanted):
        return "".join(sorted(document.id for document in store.similarity_search("any", filter=wanted)))

    (best, score), (_, second), _ = store.similarity_search_with_score("green pear")
    assert (best.metadata, score) == (METADATA[1], pytest.approx(1, abs=0.01)) and -1 <= second < score
    assert [ids({"owner": metadata["owner"]}) for metadata in METADATA] == ["0", "1", "2"]
    assert ids({"$or": [{"tags": "x"}, {"year": {"$gt": 2021}}]}) == "12"
    assert (ids({"owner": {"$ne": "a"}, "year": {"$gte": 2021}}), ids({"owner": {"$in": []}})) == ("1", "")
    assert store.max_marginal_relevance_search("green pear", k=2)[0].id == "1"
    assert langchain.MoonHybridRetriever(store=store).invoke("Is a (lemon) -sour?")[0].id == "2"
    assert [len(store.hybrid_search(query, filter={"owner": "a"})) for query in ("?!", "the", "kiwi")] == [1, 1, 1]
    with pytest.raises(ValueError, match="numeric_fields"):
        ids({"price": {"$lt": 3}})
    with pytest.raises(ValueError, match="8 dimensions"):
        langchain.MoonVectorStore(DeterministicFakeEmbedding(size=8), metric, url=URL).add_texts(["short"])
    store.clear()
    assert store.get_by_ids(["0"]) == []


def test_llamaindex():
    store = llamaindex.MoonVectorStore(url=URL, numeric_fields=["year"])
    index = VectorStoreIndex.from_vector_store(store, embed_model=MockEmbedding(embed_dim=2))
    index.insert_nodes([TextNode(id_=str(n), text=TEXTS[n], metadata=METADATA[n], embedding=[1, 1 - n],
                                 relationships={NodeRelationship.SOURCE: RelatedNodeInfo(node_id=f"book-{n // 2}")}) for n in range(3)])

    def ids(**options):
        return "".join(found.node_id for found in index.as_retriever(similarity_top_k=3, **options).retrieve("lemon?"))

    best = index.as_retriever().retrieve("any")[0]
    assert (best.text, best.metadata, best.score) == (TEXTS[0], METADATA[0], pytest.approx(1, abs=0.01))
    both = [MetadataFilter(key="owner", value="a"), MetadataFilter(key="year", value=2021, operator="<")]
    assert [ids(filters=MetadataFilters(filters=both, condition=joint)) for joint in ("or", "and", "not")] == ["02", "", "1"]
    assert [ids(vector_store_query_mode=mode) for mode in ("default", "hybrid", "text_search")] == ["012", "201", "2"]
    assert store.query(VectorStoreQuery([1, 1], node_ids=["1"])).ids == ["1"]
    store.delete_nodes([])
    store.delete("book-0")
    assert [node.text for node in store.get_nodes()] == [TEXTS[2]]
    store.clear()
    assert ids() == ""
