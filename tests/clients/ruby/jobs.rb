# The file that a Sidekiq worker loads. SERVED_PORT in the environment is the server's port.
require "sidekiq"

Redis.sadd_returns_boolean = false # the default of the next redis-rb; otherwise each call warns

url = "redis://127.0.0.1:#{ENV.fetch("SERVED_PORT")}/0"
Sidekiq.configure_server do |config|
  config.redis = { url: url }
  config.options[:poll_interval_average] = 1 # seconds between polls for scheduled jobs
end
Sidekiq.configure_client { |config| config.redis = { url: url } }

class Note
  include Sidekiq::Worker

  def perform(number)
    Sidekiq.redis { |c| c.rpush("noted", number) }
  end
end

class Failing
  include Sidekiq::Worker
  sidekiq_options retry: 1
  sidekiq_retry_in { 1 }

  def perform
    tries = Sidekiq.redis { |c| c.incr("tries") }
    raise "the first try fails" if tries == 1
  end
end
