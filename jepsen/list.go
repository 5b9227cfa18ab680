package main

// A list that only grows. Its final contents give the order of all appends.

const tailLength = 5

func appendToList(c *client) error {
	value := c.newValue()
	return c.recordCommand(op{Kind: write, Value: value}, "RPUSH", c.names[0], value)
}

func readListTail(c *client) error {
	return c.recordCommand(op{Kind: read}, "LRANGE", c.names[0], -tailLength, -1)
}

func readList(c *client) error { return c.recordCommand(op{Kind: final}, "LRANGE", c.names[0], 0, -1) }

func checkList(ops []op) error {
	list := ops[len(ops)-1].Seen
	return linearizableInOrder(ops, list, func(length int, o op) bool {
		switch {
		case o.Kind == write:
			return o.Seen[0] == length+1
		case o.Kind == read && length > tailLength:
			return equal(o.Seen, list[length-tailLength:length])
		}
		return equal(o.Seen, list[:length])
	})
}
