# Runs typical work of Sidekiq, with a worker in a separate process.
#
#     ruby sidekiq_work.rb PORT …
ENV["SERVED_PORT"] = ARGV[0]
require_relative "jobs"
require "sidekiq/api"

def redis(&work) = Sidekiq.redis(&work)

def until_true(seconds = 60)
  deadline = Time.now + seconds
  until yield
    raise "not within #{seconds} s" if Time.now > deadline

    sleep 0.02
  end
end

def same(got, want)
  raise "got #{got.inspect}, want #{want.inspect}" unless got == want
end

def check(name)
  redis(&:flushall)
  yield
  puts "ok #{name}"
rescue StandardError => e
  puts "FAIL #{name}: #{e.full_message(highlight: false)}", File.read("worker.log")[-2000..]
  $failed = true
end

$stdout.sync = true
worker = spawn("sidekiq", "-r", "./jobs.rb", "-c", "10", out: "worker.log", err: "worker.log")
begin
  check("sidekiq_runs_each_job_once") do
    early = Time.now + 2
    500.times { |n| Note.perform_async(n) }
    50.times { |n| Note.perform_in(2, 500 + n) }
    until_true { redis { |c| c.llen("noted") } >= 500 }
    raise "ran before its time" if redis { |c| c.llen("noted") } > 500 && Time.now < early

    until_true { redis { |c| c.llen("noted") } >= 550 }
    same(redis { |c| c.lrange("noted", 0, -1) }.map(&:to_i).sort, (0...550).to_a)
    same(Sidekiq::ScheduledSet.new.size, 0)
  end
  check("sidekiq_tries_again") do
    Failing.perform_async
    until_true { redis { |c| c.get("tries") } == "2" }
    until_true { Sidekiq::RetrySet.new.size.zero? }
    until_true { Sidekiq::Stats.new.failed == 1 }
  end
  # The client library of Debian is older than what Sidekiq 8 sends.
  check("what_sidekiq_8_sends") do
    redis do |c|
      # The worker would pop these entries from the real "schedule".
      c.zadd("due", [[1, "a"], [2, "b"], [9, "c"]])
      pop = "local jobs = redis.call('zrange', KEYS[1], '-inf', ARGV[1], 'byscore', 'limit', 0, 1); " \
            "if jobs[1] then redis.call('zrem', KEYS[1], jobs[1]); return jobs[1] end"
      same(c.evalsha(c.script(:load, pop), ["due"], [2]), "a")
      c.set("stat", 1)
      same([c.call([:expire, "stat", 60, "nx"]), c.call([:expire, "stat", 60, "nx"])], [1, 0])
      same(c.call([:bitfield, "hist", "overflow", "sat", "incrby", "u16", "#3", 5]), [5])
      same(c.call([:bitfield_ro, "hist", "get", "u16", "#3"]), [5])
    end
  end
ensure
  Process.kill(:TERM, worker)
  Process.wait(worker)
end
exit($failed ? 1 : 0)
