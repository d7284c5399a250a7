# Adds jobs to two queues with Sidekiq. The type jobQueue in jobs_test.go describes its input and output.
require_relative "jobs"

# Sidekiq 7 has changed its Redis client. Both raise this error before they have sent anything.
CANNOT_CONNECT = defined?(RedisClient) ? RedisClient::CannotConnectError : Redis::CannotConnectError

added = 0
$stdin.each_line do |line|
  while added < Integer(line)
    begin
      Job.set(queue: added.even? ? "default" : "critical").perform_async(added, "data-#{added}")
      added += 1
    rescue CANNOT_CONNECT
      sleep 0.05
    end
  end
end
