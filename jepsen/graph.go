package main

import "fmt"

// A set whose members are the neighbours of a graph's root. A member counts only if both its node and its edge exist.

func createGraph(c *client) error {
	_, err := c.do("GRAPH.QUERY", c.key, "MERGE (:Root)")
	return err
}

func addNeighbour(c *client) error {
	value := c.newValue()
	return c.recordCommand(op{Kind: write, Value: value}, "GRAPH.QUERY", c.key,
		fmt.Sprintf("MATCH (r:Root) CREATE (r)-[:HAS]->(:Item {n: %d})", value))
}

func readNewNeighbours(c *client) error { return readNeighbours(c, readOfNewest(c)) }
func readGraph(c *client) error         { return readNeighbours(c, readOfAll(c)) }

func readNeighbours(c *client, o op) error {
	query := fmt.Sprintf("MATCH (:Root)-[:HAS]->(i:Item) WHERE i.n >= %d AND i.n <= %d RETURN i.n", o.Args[0], o.Args[1])
	return c.record(o, func() ([]int, error) {
		reply, err := c.do("GRAPH.RO_QUERY", c.key, query)
		if err != nil {
			return nil, err
		}
		return numbersOf(reply.([]any)[1]), nil // The reply has the header, the rows and the statistics.
	})
}
