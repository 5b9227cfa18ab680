package main

// A list in a workspace, whose connections are always served in proxy mode. It has the name of the list that the append
// workload uses outside the workspace, so a leak in either direction breaks both histories.

const (
	workspaceID    = "01a2b34c-77de-7c5e-9d3b-f35a4148eca8" // the id of a SPREAD workspace
	workspaceToken = "jepsen"
)

func workspaceKeys(string) []string { return []string{"{append-0}"} }

func createWorkspace(c *client) error {
	_, err := c.do("WS", "CREATE", "jepsen", "SPREAD", "TOKEN", workspaceToken, "ID", workspaceID)
	return err
}
