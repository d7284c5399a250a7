class IndexRailsTitles < ActiveRecord::Migration[6.1]
  disable_ddl_transaction!

  def change
    add_column :rails_books, :copies, :integer, default: 0
    add_index :rails_books, :title, algorithm: :concurrently
  end
end
