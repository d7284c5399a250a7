package localcluster

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// bookTables are home tables without keyspaces, so that caching their results costs the writes of users nothing.
const bookTables = "authors, books"

// createBooksSQL does nothing in a later start, whatever the user has done to the tables. %[1]s is their owner.
const createBooksSQL = `do $$ begin
if to_regclass('public.authors') is null and to_regclass('public.books') is null then
	create table public.authors (author_id int primary key, name text not null);
	create table public.books (author_id int not null references public.authors, title text not null);
	insert into public.authors values (1, 'Austen'), (2, 'Melville');
	insert into public.books values (1, 'Persuasion'), (1, 'Mansfield Park'), (2, 'Moby-Dick');
	alter table public.authors owner to %[1]s;
	alter table public.books owner to %[1]s;
end if; end $$`

// createBooks creates the tables of Endpoint.Books on the home shard.
func (c *Cluster) createBooks(ctx context.Context) error {
	if c.o.Endpoint == nil || !c.o.Endpoint.Books {
		return nil
	}
	conn, err := pgx.Connect(ctx, c.Shards[0].DSN())
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // nothing is left to lose
	_, err = conn.Exec(ctx, fmt.Sprintf(createBooksSQL, pgx.Identifier{c.o.Endpoint.users()[0].Name}.Sanitize()))
	return err
}
