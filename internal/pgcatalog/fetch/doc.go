// Package fetch runs the statements of package pgcatalog on a connection. It changes nothing, and the number of its
// statements does not depend on the database.
package fetch
