# The jobs that Sidekiq's server runs. Like every Sidekiq process it finds Redis by REDIS_URL.
require "sidekiq"

$stdout.sync = true
$VERBOSE = nil # the client of Sidekiq 6 would warn of a deprecation at each fetch

# A client that times out on a busy machine would lose a job, or add one twice, with any Redis.
PATIENT = { network_timeout: 60 }
Sidekiq.configure_client { |config| config.redis = PATIENT }
Sidekiq.configure_server do |config|
  config.logger.level = Logger::WARN
  config.redis = PATIENT
end

class Job
  include Sidekiq::Job

  def perform(number, text)
    sleep 0.01
    $stdout.write("ran #{number} #{text}\n")
  end
end
