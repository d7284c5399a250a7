package txn

import "maps"

// Each session starts with the defaults that its role had on the home shard at its login, and the pools replace their
// sessions when those change. A client that holds a session meanwhile keeps the old defaults, as on one server, and
// must have them on the other shards too:
//
//  1. A migration takes a session lock, and so keeps its session on the home shard.
//  2. It runs ALTER ROLE ... SET search_path.
//  3. Its next CREATE TABLE takes a new session on each other shard, and would put the table into another schema there.

// alike returns the settings by which s, which the client holds, computes as the session that the client has held
// longest does. They are wanted itself, unless the two have started with different defaults.
func (c *Client) alike(s *Session, wanted *settings) *settings {
	values := c.held[0].Server.Restoring(s.Server)
	if len(values) == 0 {
		return wanted
	}
	maps.Copy(values, wanted.values)
	restored := newSettings(values)
	restored.dialect, restored.reported, restored.defaults = wanted.dialect, wanted.reported, wanted.defaults
	return restored
}

// resetValues returns, by name, the values to which RESET takes the client but not each of its sessions: its start-up
// settings, and the defaults that have changed while it has held a session. The caller must not change the map.
func (c *Client) resetValues() map[string]string {
	if len(c.held) > 0 {
		if values := c.held[0].Server.Restoring(nil); len(values) > 0 {
			maps.Copy(values, c.startup.values)
			return values
		}
	}
	return c.startup.values
}
