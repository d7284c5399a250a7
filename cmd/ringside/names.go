package main

import (
	"fmt"

	"ringside/internal/display"
	"ringside/internal/pgcatalog"
)

// The parser calls the methods of this file. They let commands take names as SQL and ringside's messages write them.

// AfterApply reads the names of the tables.
func (c *tableReferenceCmd) AfterApply() error { return makePlain(c.Tables) }

// AfterApply reads the names of the tables.
func (c *tableDetachCmd) AfterApply() error { return makePlain(c.Tables) }

// AfterApply reads the names of the tables.
func (f *tableCacheFlags) AfterApply() error { return makePlain(f.Tables) }

// AfterApply reads the names of the tables and of the column.
func (c *tableShardCmd) AfterApply() error {
	c.By = display.PlainName(c.By)
	return makePlain(c.Tables)
}

// AfterApply reads the name of the index.
func (c *tableUniqueCmd) AfterApply() error {
	if display.IsOneNameWithDot(c.Index) {
		return fmt.Errorf("the name of index %s has a dot: write its schema before it", c.Index)
	}
	c.Index = display.PlainName(c.Index)
	return nil
}

// AfterApply reads the name of the table.
func (c *shardAttachCmd) AfterApply() (err error) {
	c.Table, err = plainTable(c.Table)
	return err
}

func makePlain(names []string) (err error) {
	for i := 0; i < len(names) && err == nil; i++ {
		names[i], err = plainTable(names[i])
	}
	return err
}

// plainTable refuses "a.b", which a sidecar would take for the table b of the schema a.
func plainTable(name string) (string, error) {
	if display.IsOneNameWithDot(name) {
		return "", fmt.Errorf("cannot take table %s, because %s: %s", name, pgcatalog.DotReason, pgcatalog.DotFix)
	}
	return display.PlainName(name), nil
}
