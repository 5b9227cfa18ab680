// go-redis as a cluster client while primaries change; test_failover_clients.py says what it must do.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
)

const keys = 12

func main() {
	cluster := redis.NewClusterClient(&redis.ClusterOptions{
		Addrs:                      []string{"127.0.0.1:" + os.Args[1]},
		ReadTimeout:                2 * time.Second,
		ClusterStateReloadInterval: 2 * time.Second,
	})
	for done := 0; ; time.Sleep(20 * time.Millisecond) {
		if err := cluster.SAdd(context.Background(), fmt.Sprint("go-redis:", done%keys), done).Err(); err != nil {
			fmt.Println("error", err)
			continue
		}
		fmt.Println("ok", done)
		done++
	}
}
