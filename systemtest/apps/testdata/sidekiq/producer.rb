# Adds jobs to two queues with Sidekiq. The type jobQueue in jobs_test.go describes its input and output.
require_relative "jobs"

# Sidekiq 7 has changed its Redis client.
NO_CONNECTION = defined?(RedisClient) ? RedisClient::ConnectionError : Redis::BaseConnectionError

def add(queue, numbers)
  Sidekiq::Client.push_bulk("class" => Job, "queue" => queue, "args" => numbers.map { |n| [n, "data-#{n}"] })
rescue NO_CONNECTION # a stopping sidecar answers each command that it runs, so no job is added twice
  sleep 0.05
  retry
end

added = 0
IO.new(3).each_line do |line|
  even, odd = (added...Integer(line)).partition(&:even?)
  add("default", even)
  add("critical", odd)
  added = Integer(line)
end
