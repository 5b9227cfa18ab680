# A load for tests/bench/queues.py: a producer adds jobs one by one, while a worker process runs ten at a time.
#
#     ruby sidekiq_load.rb PORT JOBS
ENV["SERVED_PORT"] = ARGV[0]
require_relative "jobs"

jobs = Integer(ARGV[1])
Sidekiq.redis { |c| c.del("noted") }
worker = spawn("sidekiq", "-r", "./jobs.rb", "-c", "10", out: "worker.log", err: "worker.log")
begin
  jobs.times { |n| Note.perform_async(n) }
  sleep 0.02 until Sidekiq.redis { |c| c.llen("noted") } >= jobs
ensure
  Process.kill(:KILL, worker)
  Process.wait(worker)
end
