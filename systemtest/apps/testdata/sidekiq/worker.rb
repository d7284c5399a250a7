# Runs the program sidekiq with two queues. It need not be in PATH. Arguments are passed on.
ARGV.unshift("-r", File.join(__dir__, "jobs.rb"), "-e", "production", "-q", "critical", "-q", "default")
load Gem.bin_path("sidekiq", "sidekiq")
