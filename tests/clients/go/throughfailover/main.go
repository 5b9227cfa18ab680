// Runs go-redis as a cluster client while primaries change. test_failover_clients.py describes what it must do.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

const keys = 12

func main() {
	name := os.Args[2]
	options := redis.ClusterOptions{Addrs: []string{"127.0.0.1:" + os.Args[1]}}
	if strings.HasSuffix(name, "-tuned") {
		options.ReadTimeout = 2 * time.Second
		options.ClusterStateReloadInterval = 2 * time.Second
	}
	var cluster redis.Cmdable
	if strings.HasSuffix(name, "-sentinel") {
		cluster = redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: options.Addrs})
	} else {
		cluster = redis.NewClusterClient(&options)
	}
	for done := 0; ; time.Sleep(20 * time.Millisecond) {
		if err := cluster.SAdd(context.Background(), fmt.Sprint(name, ":", done%keys), done).Err(); err != nil {
			fmt.Println("error", err)
			continue
		}
		fmt.Println("ok", done)
		done++
	}
}
