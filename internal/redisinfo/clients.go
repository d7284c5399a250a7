package redisinfo

import (
	"strings"
	"time"
)

// Client is one connection to the server.
type Client struct {
	ID         int64 // the server counts from 1
	Name, Addr string
	Age, Idle  time.Duration // in whole seconds
	Database   int
	Flags      string // one letter for each, such as S for a replica
	Command    string // the last one, in lower case; NULL: it has sent none
}

// Clients parses the reply to CLIENT LIST, which has a line "id=7 addr=... name=... age=3 ..." for each connection.
func Clients(list string) []Client {
	var all []Client
	for line := range strings.Lines(list) {
		var c Client
		for field := range strings.FieldsSeq(line) {
			switch name, value, _ := strings.Cut(field, "="); name {
			case "id":
				c.ID = number(value)
			case "name":
				c.Name = value
			case "addr":
				c.Addr = value
			case "db":
				c.Database = int(number(value))
			case "flags":
				c.Flags = value
			case "cmd":
				c.Command = value
			case "age":
				c.Age = time.Duration(number(value)) * time.Second
			case "idle":
				c.Idle = time.Duration(number(value)) * time.Second
			}
		}
		all = append(all, c)
	}
	return all
}
