-- For psql, after schema.sql.
\getenv password APP_PASSWORD
alter role app password :'password';
