// Runs typical work of asynq, redis_rate and redsync.
package main

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-redis/redis_rate/v10"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/hibiken/asynq"
	"github.com/redis/go-redis/v9"

	. "moon/clients/checks"
)

var ctx = context.Background()

func client() *redis.Client { return redis.NewClient(&redis.Options{Addr: Addr()}) }

func prepare() {
	c := client()
	defer c.Close()
	Must(c.FlushAll(ctx).Err())
}

func each(count int, run func(i int)) {
	var all sync.WaitGroup
	for i := range count {
		all.Add(1)
		go func() {
			defer all.Done()
			run(i)
		}()
	}
	all.Wait()
}

func asynqRunsTasksOnce() {
	server := asynq.RedisClientOpt{Addr: Addr()}
	queue := asynq.NewClient(server)
	defer queue.Close()
	unique := asynq.NewTask("once", nil)
	Get(queue.Enqueue(unique, asynq.Unique(time.Minute)))
	_, err := queue.Enqueue(unique, asynq.Unique(time.Minute))
	Same(errors.Is(err, asynq.ErrDuplicateTask), true)
	Get(queue.Enqueue(asynq.NewTask("fails", nil), asynq.MaxRetry(1)))
	Get(queue.Enqueue(asynq.NewTask("once", []byte("later")), asynq.ProcessIn(time.Second)))

	inspector := asynq.NewInspector(server)
	defer inspector.Close()
	waiting := Get(inspector.GetQueueInfo("default"))
	Same([]int{waiting.Pending, waiting.Scheduled}, []int{2, 1})
	Same(waiting.MemoryUsage > 0, true)

	var once, failed atomic.Int32
	worker := asynq.NewServer(server, asynq.Config{Concurrency: 4, LogLevel: asynq.FatalLevel, DelayedTaskCheckInterval: 100 * time.Millisecond,
		RetryDelayFunc: func(int, error, *asynq.Task) time.Duration { return 10 * time.Millisecond }})
	Must(worker.Start(asynq.HandlerFunc(func(_ context.Context, task *asynq.Task) error {
		if task.Type() == "fails" {
			failed.Add(1)
			return errors.New("as it must")
		}
		once.Add(1)
		return nil
	})))
	Until(func() bool { return once.Load() == 2 && failed.Load() == 2 })
	Until(func() bool { return Get(inspector.GetQueueInfo("default")).Archived == 1 })
	worker.Shutdown()
}

func aLimitLetsTenPass() {
	c := client()
	defer c.Close()
	limiter := redis_rate.NewLimiter(c)
	var allowed atomic.Int64
	began := time.Now()
	each(50, func(int) { allowed.Add(int64(Get(limiter.Allow(ctx, "user", redis_rate.PerSecond(10))).Allowed)) })
	if more := int64(time.Since(began) / (100 * time.Millisecond)); allowed.Load() < 10 || allowed.Load() > 10+more {
		panic(allowed.Load())
	}
}

func aLockHasOneOwner() {
	c := client()
	defer c.Close()
	locks := redsync.New(goredis.NewPool(c))
	var owners, taken atomic.Int32
	each(20, func(int) {
		lock := locks.NewMutex("lock", redsync.WithTries(1000), redsync.WithRetryDelay(5*time.Millisecond))
		Must(lock.Lock())
		Same(owners.Add(1), int32(1))
		time.Sleep(time.Millisecond)
		owners.Add(-1)
		taken.Add(1)
		Get(lock.Unlock())
	})
	Same(taken.Load(), int32(20))
}

func main() {
	Main(prepare, []Check{
		{"asynq_runs_tasks_once", asynqRunsTasksOnce},
		{"a_limit_lets_ten_pass", aLimitLetsTenPass},
		{"a_lock_has_one_owner", aLockHasOneOwner},
	})
}
