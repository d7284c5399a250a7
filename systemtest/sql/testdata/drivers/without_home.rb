# Connects while the home shard is down. The argument is the id of a pet on another shard.
require "active_record"

ActiveRecord::Base.establish_connection(ENV.fetch("DATABASE_URL"))
connection = ActiveRecord::Base.connection
raise "the connection is not active" unless connection.active?
got = connection.select_all("select tone, tags from pets where id = #{Integer(ARGV[0])}").cast_values
raise "got #{got.inspect}" unless got == [["low", { "a" => "1" }]]
connection.reset!
puts "ok"
