"""The graph commands. tests/system/engines/graph/test_graph.py compares them with their documented replies."""

NOT_IN_REFERENCE = {
    **{f"GRAPH.{name}": "FalkorDB" for name in "BULK CONSTRAINT COPY DELETE EXPLAIN MEMORY PROFILE QUERY RO_QUERY SLOWLOG".split()},
    **{f"GRAPH.{name}": "Moon" for name in
       "ADDEDGE ADDNODE CREATE DEGREE DELEDGE DELNODE DROP GETEDGE GETNODE HYBRID INFO NEIGHBORS SETPROP VSEARCH".split()},
}
