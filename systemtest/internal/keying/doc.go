// Package keying lets system tests choose the keyed columns of cached tables, for which users have no command.
package keying
