class CreateRailsTables < ActiveRecord::Migration[6.1]
  def change
    create_table :rails_authors do |t|
      t.string :name, null: false, index: { unique: true }
      t.timestamps
    end
    up_only { RailsAuthor.create!(name: "Anonymous") }
    create_table :rails_books do |t|
      t.references :rails_author, foreign_key: true
      t.text :title
    end
  end
end
