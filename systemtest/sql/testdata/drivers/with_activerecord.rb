# Migrates and uses a database as a Rails application does. DATABASE_URL names it. The last line printed is "ok".
require "active_record"
require "stringio"

def expect(want, got)
  raise "got #{got.inspect}, want #{want.inspect}" unless want == got
end

class RailsAuthor < ActiveRecord::Base
  has_many :rails_books, dependent: :destroy
end

class RailsBook < ActiveRecord::Base
  belongs_to :rails_author
end

ActiveRecord::Base.establish_connection(ENV.fetch("DATABASE_URL"))
ActiveRecord::Migration.verbose = false
connection = ActiveRecord::Base.connection

# The migrator holds a session advisory lock, and fails if it cannot release it.
migrations = ActiveRecord::MigrationContext.new(File.join(__dir__, "migrate"), ActiveRecord::SchemaMigration)
migrations.migrate
expect 2, migrations.current_version

author = RailsAuthor.find_by!(name: "Anonymous")
RailsAuthor.transaction do
  # The model's first use reads the catalogs, between BEGIN and the first row.
  30.times { |n| author.rails_books.create!(title: "book #{n}") }
  begin
    RailsAuthor.transaction(requires_new: true) { RailsAuthor.create!(name: "Anonymous") }
    raise "a duplicate name was accepted"
  rescue ActiveRecord::RecordNotUnique
    author.with_lock { author.update!(name: "Ada") }
  end
end
RailsBook.transaction(isolation: :serializable) { RailsBook.update_all("copies = copies + 2") }
expect 60, RailsBook.find_each(batch_size: 7).sum(&:copies)

# ActiveRecord deallocates and prepares a statement again when the server says that its columns have changed.
book = RailsBook.find(1)
connection.execute("alter table rails_books add note text")
expect book.title, RailsBook.find(1).title

# This sends DEALLOCATE for each prepared statement, then DISCARD ALL and the connection's settings.
connection.reset!
expect "Ada", RailsBook.find(1).rails_author.name
expect "iso_8601", connection.select_value("show intervalstyle")

ActiveRecord::SchemaDumper.ignore_tables = [/\A(?!rails_)/] # other tests change their tables meanwhile
expect true, ActiveRecord::SchemaDumper.dump(connection, StringIO.new).string.include?("index_rails_books_on_title")

author.reload.destroy!
migrations.migrate(0)
expect false, connection.table_exists?(:rails_books)
puts "ok"
