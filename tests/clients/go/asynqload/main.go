// A load for tests/bench/queues.py: ten producers enqueue tasks one by one, while a worker runs twenty at a time.
//
//	asynqload PORT JOBS
package main

import (
	"context"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hibiken/asynq"

	. "moon/clients/checks"
)

const producers = 10

func main() {
	jobs := Get(strconv.Atoi(os.Args[2]))
	server := asynq.RedisClientOpt{Addr: Addr()}
	var left sync.WaitGroup
	left.Add(jobs)
	worker := asynq.NewServer(server, asynq.Config{Concurrency: 20, LogLevel: asynq.FatalLevel, TaskCheckInterval: 10 * time.Millisecond})
	Must(worker.Start(asynq.HandlerFunc(func(context.Context, *asynq.Task) error {
		left.Done()
		return nil
	})))
	defer worker.Shutdown()

	queue := asynq.NewClient(server)
	var added atomic.Int64
	for range producers {
		go func() {
			for added.Add(1) <= int64(jobs) {
				Get(queue.Enqueue(asynq.NewTask("job", []byte("payload"))))
			}
		}()
	}
	left.Wait()
}
