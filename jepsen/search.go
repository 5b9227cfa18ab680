package main

import (
	"fmt"
	"strings"
)

// A set of hashes that is read through a search index, on any node: each query covers all primaries.

func indexOf(c *client) string { return strings.Trim(c.key, "{}") }

func createIndex(c *client) error {
	if err := c.prelude("EXISTS", c.key); err != nil { // This command redirects the client to a primary.
		return err
	}
	_, err := c.do("FT.CREATE", indexOf(c), "PREFIX", 1, c.key, "SCHEMA", "n", "NUMERIC")
	if err == nil || strings.Contains(err.Error(), "already exists") {
		_, err = c.do("FT.SEARCH", indexOf(c), "*") // This fails if a primary lacks the index.
	}
	return err
}

func addDocument(c *client) error {
	value := c.newValue()
	return c.recordCommand(op{Kind: write, Value: value}, "HSET", fmt.Sprint(c.key, value), "n", value)
}

func searchNewDocuments(c *client) error {
	if c.rng.Intn(20) == 0 {
		c.disconnect() // No redirection would ever move this client to another node.
	}
	return search(c, readOfNewest(c))
}

func searchAll(c *client) error { return search(c, readOfAll(c)) }

func search(c *client, o op) error {
	first, last := o.Args[0], o.Args[1]
	connected, anyKey := c.conn != nil, c.rng.Int()
	return c.record(o, func() (found []int, err error) {
		if !connected { // Get redirected to a primary, because a new node has no indexes until it gets slots.
			if err := c.prelude("EXISTS", anyKey); err != nil {
				return nil, err
			}
		}
		reply, err := c.do("FT.SEARCH", indexOf(c), fmt.Sprintf("@n:[%d %d]", first, last), "NOCONTENT", "LIMIT", 0, last-first+1)
		if err != nil {
			return nil, err
		}
		fields := reply.(map[any]any)
		if len(fields["warning"].([]any)) > 0 { // The node says that it is still building the index.
			return nil, errDeclined
		}
		for _, result := range fields["results"].([]any) {
			id := result.(map[any]any)["id"].(string)
			found = append(found, numbersOf(strings.TrimPrefix(id, c.key))...)
		}
		return found, nil
	})
}
