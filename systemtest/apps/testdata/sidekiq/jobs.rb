# The jobs that Sidekiq's server runs. Like every Sidekiq process it finds Redis by REDIS_URL.
require "sidekiq"

$stdout.sync = true
Sidekiq.configure_server { |config| config.logger.level = Logger::WARN }

class Job
  include Sidekiq::Job

  def perform(number, text)
    sleep 0.01
    $stdout.write("ran #{number} #{text}\n")
  end
end
