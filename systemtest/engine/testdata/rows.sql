insert into countries values ('de', 'Germany'), ('fr', 'France'), ('jp', 'Japan');
insert into users (id, name, country, age) values
  (1, 'ann', 'de', 31), (2, 'bob', 'fr', 17), (3, 'cat', 'de', 45), (4, 'dan', 'fr', 52),
  (5, 'eve', 'de', 28), (6, 'fay', null, 36), (7, 'gus', 'fr', 23);
insert into profiles (id, bio, score) values (1, 'reads', 0.5), (3, 'runs', 1.5), (4, 'sings', 2.5);
insert into orders (tenant, id, total, state) values
  (1, 1, 10, 'paid'), (3, 1, 15, 'open'), (3, 2, 20, 'paid'), (4, 1, 25, 'paid'), (4, 2, 30, 'open'), (4, 3, 35, 'open'),
  (5, 1, 40, 'paid');
insert into items values (1, 1, 'pen', 2), (3, 1, 'ink', 1), (4, 1, 'pen', 5);
insert into notes (id, author, body) values (1, 4, 'hello'), (2, 1, 'again');
insert into pages (id, title) values (1, 'start');
