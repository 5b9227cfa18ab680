// Runs typical work of go-redis, with a single node and with a cluster.
package main

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	. "moon/clients/checks"
)

var ctx = context.Background()

func client(change ...func(*redis.Options)) *redis.Client {
	options := redis.Options{Addr: Addr()}
	for _, c := range change {
		c(&options)
	}
	return redis.NewClient(&options)
}

func cluster() *redis.ClusterClient {
	return redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{ClusterAddr()}})
}

// eachProtocol runs the function with RESP2 and with RESP3.
func eachProtocol(run func(c *redis.Client)) {
	for _, protocol := range []int{2, 3} {
		c := client(func(o *redis.Options) { o.Protocol = protocol })
		Must(c.FlushAll(ctx).Err())
		run(c)
		c.Close()
	}
}

func prepare() {
	c, d := client(), cluster()
	defer c.Close()
	defer d.Close()
	Must(c.FlushAll(ctx).Err())
	Must(d.ForEachMaster(ctx, func(ctx context.Context, master *redis.Client) error { return master.FlushAll(ctx).Err() }))
}

func typesComeBack() {
	eachProtocol(func(c *redis.Client) {
		Same(Get(c.Set(ctx, "s", "wért", 100*time.Second).Result()), "OK")
		Same(Get(c.Get(ctx, "s").Result()), "wért")
		Same(c.Get(ctx, "none").Err(), redis.Nil)
		Same(Get(c.SetNX(ctx, "s", "x", 0).Result()), false)
		Same(Get(c.IncrByFloat(ctx, "f", 0.1).Result()), 0.1)
		Same(Get(c.HSet(ctx, "h", "a", 1, "b", "2").Result()), int64(2))
		Same(Get(c.HGetAll(ctx, "h").Result()), map[string]string{"a": "1", "b": "2"})
		Must(c.ZAdd(ctx, "z", redis.Z{Score: 1, Member: "one"}, redis.Z{Score: 0.5, Member: "half"}).Err())
		Same(Get(c.ZRangeWithScores(ctx, "z", 0, -1).Result()), []redis.Z{{Score: 0.5, Member: "half"}, {Score: 1, Member: "one"}})
		Same(Get(c.MGet(ctx, "s", "none").Result()), []any{"wért", nil})
		Must(c.SAdd(ctx, "set", 1, 2).Err())
		Must(c.GeoAdd(ctx, "g", &redis.GeoLocation{Name: "Palermo", Longitude: 13.361389, Latitude: 38.115556}).Err())
		near := redis.GeoSearchQuery{Longitude: 13, Latitude: 38, Radius: 100, RadiusUnit: "km"}
		Same(Get(c.GeoSearch(ctx, "g", &near).Result()), []string{"Palermo"})
		var seen []string
		for keys := c.Scan(ctx, 0, "", 2).Iterator(); keys.Next(ctx); {
			seen = append(seen, keys.Val())
		}
		slices.Sort(seen)
		Same(seen, []string{"f", "g", "h", "s", "set", "z"})
		Fails(c.Incr(ctx, "h").Err(), "WRONGTYPE")
	})
}

func pipelinesAnswerInOrder() {
	c := client()
	defer c.Close()
	replies, err := c.Pipelined(ctx, func(pipe redis.Pipeliner) error {
		for i := range 3000 {
			pipe.Set(ctx, "p:"+strconv.Itoa(i), i, 0)
			pipe.Get(ctx, "p:"+strconv.Itoa(i))
		}
		return pipe.LPush(ctx, "p:1", 1).Err()
	})
	Fails(err, "WRONGTYPE")
	for i := range 3000 {
		Same(Get(replies[2*i+1].(*redis.StringCmd).Int()), i)
	}
}

func transactionsWatch() {
	c := client()
	defer c.Close()
	tries := 0
	raise := func(tx *redis.Tx) error {
		tries++
		before, err := tx.Get(ctx, "n").Int()
		if err != nil && !errors.Is(err, redis.Nil) {
			return err
		}
		if tries == 1 {
			Must(c.Set(ctx, "n", 10, 0).Err()) // Another connection changes the key in between.
		}
		_, err = tx.TxPipelined(ctx, func(pipe redis.Pipeliner) error { return pipe.Set(ctx, "n", before+1, 0).Err() })
		return err
	}
	Same(c.Watch(ctx, raise, "n"), redis.TxFailedErr)
	Must(c.Watch(ctx, raise, "n"))
	Same(Get(c.Get(ctx, "n").Int()), 11)
}

func messagesArrive() {
	eachProtocol(func(c *redis.Client) {
		subscriber := c.Subscribe(ctx, "news")
		defer subscriber.Close()
		Must(subscriber.PSubscribe(ctx, "n?ws*"))
		sharded := c.SSubscribe(ctx, "shard")
		defer sharded.Close()
		Must(subscriber.Ping(ctx, "hello"))
		Until(func() bool {
			return Get(c.PubSubNumPat(ctx).Result()) == 1 && Get(c.PubSubShardNumSub(ctx, "shard").Result())["shard"] == 1
		})
		Same(Get(c.Publish(ctx, "news", "one").Result()), int64(2))
		Same(Get(c.SPublish(ctx, "shard", "two").Result()), int64(1))
		messages := subscriber.Channel()
		Same((<-messages).Payload+(<-messages).Payload+(<-sharded.Channel()).Payload, "oneonetwo")
	})
}

func blockingWaitsAndEnds() {
	c := client(func(o *redis.Options) { o.ContextTimeoutEnabled = true })
	defer c.Close()
	Same(c.BZPopMin(ctx, time.Second, "none").Err(), redis.Nil)
	popped := make(chan []string)
	go func() { popped <- c.BLPop(ctx, 20*time.Second, "q:1", "q:2").Val() }()
	Until(func() bool { return strings.Contains(c.Info(ctx, "clients").Val(), "blocked_clients:1") })
	Must(c.RPush(ctx, "q:2", "job").Err())
	Same(<-popped, []string{"q:2", "job"})
	limited, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	Same(errors.Is(c.BLPop(limited, 0, "none").Err(), context.DeadlineExceeded), true)
	Must(c.Ping(ctx).Err())
}

func streamsServeGroups() {
	eachProtocol(func(c *redis.Client) {
		Must(c.XGroupCreateMkStream(ctx, "jobs", "workers", "0").Err())
		var ids []string
		for i := range 10 {
			ids = append(ids, Get(c.XAdd(ctx, &redis.XAddArgs{Stream: "jobs", MaxLen: 1000, Approx: true, Values: []any{"n", i}}).Result()))
		}
		got := Get(c.XReadGroup(ctx, &redis.XReadGroupArgs{Group: "workers", Consumer: "ann", Streams: []string{"jobs", ">"}, Count: 4}).Result())
		Same(got[0].Messages[3].ID+got[0].Messages[3].Values["n"].(string), ids[3]+"3")
		Same(Get(c.XAck(ctx, "jobs", "workers", ids[:3]...).Result()), int64(3))
		Same(Get(c.XPending(ctx, "jobs", "workers").Result()).Consumers, map[string]int64{"ann": 1})
		claimed, next, err := c.XAutoClaim(ctx, &redis.XAutoClaimArgs{Stream: "jobs", Group: "workers", Consumer: "ben", Start: "0"}).Result()
		Must(err)
		Same(claimed[0].ID+next, ids[3]+"0-0")
		full := Get(c.XInfoStreamFull(ctx, "jobs", 10).Result())
		Same([]int64{full.Length, full.Groups[0].PelCount}, []int64{10, 1})
		_, err = c.XRead(ctx, &redis.XReadArgs{Streams: []string{"jobs", "$"}, Block: 20 * time.Millisecond}).Result()
		Same(err, redis.Nil)
	})
}

func scriptsAndFunctionsRun() {
	c := client()
	defer c.Close()
	add := redis.NewScript("return redis.call('INCRBY', KEYS[1], ARGV[1])")
	Must(c.ScriptFlush(ctx).Err())
	Same(Get(add.Run(ctx, c, []string{"n"}, 5).Int()), 5) // The script is loaded after a NOSCRIPT error.
	Same(Get(add.Run(ctx, c, []string{"n"}, 5).Int()), 10)
	Same(Get(c.Eval(ctx, "return {1, 'two', false, {3}}", nil).Result()), []any{int64(1), "two", nil, []any{int64(3)}})
	code := "#!lua name=lib\nredis.register_function{function_name='f', callback=function(k, a) return k[1] .. a[1] end, flags={'no-writes'}}"
	Same(Get(c.FunctionLoadReplace(ctx, code).Result()), "lib")
	Same(Get(c.FCallRO(ctx, "f", []string{"k"}, "a").Result()), "ka")
	Same(Get(c.FunctionList(ctx, redis.FunctionListQuery{}).Result())[0].Functions[0].Flags, []string{"no-writes"})
}

func usersAreHeldToTheirRules() {
	c := client()
	defer c.Close()
	Must(c.ACLSetUser(ctx, "ann", "on", ">secret", "~ann:*", "+get", "+set", "+client", "+hello").Err())
	ann := client(func(o *redis.Options) { o.Username, o.Password = "ann", "secret" })
	defer ann.Close()
	Must(ann.Set(ctx, "ann:k", 1, 0).Err())
	Fails(ann.Get(ctx, "k").Err(), "NOPERM")
	Fails(ann.Del(ctx, "ann:k").Err(), "NOPERM")
	wrong := client(func(o *redis.Options) { o.Username, o.Password = "ann", "wrong" })
	defer wrong.Close()
	Fails(wrong.Get(ctx, "ann:k").Err(), "WRONGPASS")
	Must(c.ACLDelUser(ctx, "ann").Err())
}

func tlsWorks() {
	c := client(func(o *redis.Options) { o.Addr, o.TLSConfig = TLSAddr(), TLSConfig() })
	defer c.Close()
	value := strings.Repeat("x", 300000)
	Must(c.Set(ctx, "big", value, 0).Err())
	Same(Get(c.Get(ctx, "big").Result()), value)
}

func theClientComesBackAfterARestart() {
	c := client(func(o *redis.Options) { o.MaxRetries = 100 })
	defer c.Close()
	subscriber := c.Subscribe(ctx, "news")
	defer subscriber.Close()
	messages := subscriber.Channel()
	Must(c.Set(ctx, "kept", 1, 0).Err())
	Restart()
	Same(Get(c.Get(ctx, "kept").Result()), "1")
	Until(func() bool { return Get(c.Publish(ctx, "news", "again").Result()) == 1 })
	Same((<-messages).Payload, "again")
}

func clusterCommandsFindTheirNode() {
	c := cluster()
	defer c.Close()
	_, err := c.Pipelined(ctx, func(pipe redis.Pipeliner) error {
		for i := range 50 {
			pipe.Set(ctx, "k"+strconv.Itoa(i), i, 0)
		}
		return nil
	})
	Must(err)
	Same(Get(c.Get(ctx, "k49").Int()), 49)
	Must(c.MSet(ctx, "{t}a", 1, "{t}b", 2).Err())
	Fails(c.Rename(ctx, "k1", "k2").Err(), "CROSSSLOT")
	_, err = c.TxPipelined(ctx, func(pipe redis.Pipeliner) error {
		pipe.Incr(ctx, "{t}a")
		return pipe.Incr(ctx, "{t}b").Err()
	})
	Must(err)
	Same(Get(c.MGet(ctx, "{t}a", "{t}b").Result()), []any{"2", "3"})
	Must(c.Watch(ctx, func(tx *redis.Tx) error { return tx.Get(ctx, "{t}a").Err() }, "{t}a", "{t}b"))
	Same(Get(c.DBSize(ctx).Result()), int64(52))
	Same(Get(c.ClusterShards(ctx).Result())[0].Slots, []redis.SlotRange{{Start: 0, End: 16383}})
}

func clusterMessagesArrive() {
	c := cluster()
	defer c.Close()
	for _, sharded := range []bool{false, true} {
		subscribe, publish := c.Subscribe, c.Publish
		if sharded {
			subscribe, publish = c.SSubscribe, c.SPublish
		}
		subscriber := subscribe(ctx, "news")
		Until(func() bool { return publish(ctx, "news", "one").Val() == 1 })
		Same((<-subscriber.Channel()).Payload, "one")
		subscriber.Close()
	}
}

func main() {
	Main(prepare, []Check{
		{"types_come_back", typesComeBack},
		{"pipelines_answer_in_order", pipelinesAnswerInOrder},
		{"transactions_watch", transactionsWatch},
		{"messages_arrive", messagesArrive},
		{"blocking_waits_and_ends", blockingWaitsAndEnds},
		{"streams_serve_groups", streamsServeGroups},
		{"scripts_and_functions_run", scriptsAndFunctionsRun},
		{"users_are_held_to_their_rules", usersAreHeldToTheirRules},
		{"tls_works", tlsWorks},
		{"the_client_comes_back_after_a_restart", theClientComesBackAfterARestart},
		{"cluster_commands_find_their_node", clusterCommandsFindTheirNode},
		{"cluster_messages_arrive", clusterMessagesArrive},
	})
}
