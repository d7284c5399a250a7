# The quick start of Sidekiq: a server with two queues, a job for each, and what the dashboard reads of its heartbeat.
require_relative "jobs"
require "sidekiq/api"

Job.set(queue: "critical").perform_async(1, "urgent")
Job.perform_async(2, "ordinary")
Job.perform_in(3600, 3, "later")

server = spawn(RbConfig.ruby, File.join(__dir__, "worker.rb"), "-c", "1")
sleep 0.05 until Sidekiq::Stats.new.processed == 2 && Sidekiq::ProcessSet.new.any? # the heartbeat writes both
Sidekiq::ProcessSet.new.each { |process| puts "heartbeat #{process["queues"].join(" ")}" }
Process.kill("TERM", server)
Process.wait(server)

stats = Sidekiq::Stats.new
puts "failed #{stats.failed}, enqueued #{stats.enqueued}, scheduled #{stats.scheduled_size}"
