package main

import "ringside/internal/display"

// The parser calls the methods of this file. They let commands take names as SQL and ringside's messages write them.

// AfterApply reads the names of the tables.
func (c *tableReferenceCmd) AfterApply() error {
	makePlain(c.Tables)
	return nil
}

// AfterApply reads the names of the tables.
func (c *tableDetachCmd) AfterApply() error {
	makePlain(c.Tables)
	return nil
}

// AfterApply reads the names of the tables.
func (f *tableCacheFlags) AfterApply() error {
	makePlain(f.Tables)
	return nil
}

// AfterApply reads the names of the tables and of the column.
func (c *tableShardCmd) AfterApply() error {
	makePlain(c.Tables)
	c.By = display.PlainName(c.By)
	return nil
}

// AfterApply reads the name of the index.
func (c *tableUniqueCmd) AfterApply() error {
	c.Index = display.PlainName(c.Index)
	return nil
}

// AfterApply reads the name of the table.
func (c *shardAttachCmd) AfterApply() error {
	c.Table = display.PlainName(c.Table)
	return nil
}

func makePlain(names []string) {
	for i, name := range names {
		names[i] = display.PlainName(name)
	}
}
