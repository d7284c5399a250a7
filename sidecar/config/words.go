package config

import (
	"regexp"
	"strings"
)

// FoldName returns a name in lower case, which is how the cluster knows it. What is no name stays as it is.
func FoldName(name string) string {
	if lower := strings.ToLower(name); validName(lower) {
		return lower
	}
	return name
}

// foldWords gives names and the words of choices their one spelling. Sidecars compare them, and hash the names.
func (c *Config) foldWords() {
	words := []*string{
		&c.Name, &c.Gossip.Cluster, &c.PlainKeys, &c.WhenShardUnreachable, &c.WhenCacheUnreachable, &c.Consistency,
		&c.Invalidation, &c.Log.Level, &c.Log.Format, &c.Log.SlowRequests, &c.Gossip.Encryption,
	}
	for i := range c.Caches {
		words = append(words, &c.Caches[i].Name, &c.Caches[i].PlainKeys)
	}
	for i := range c.Databases {
		words = append(words, &c.Databases[i].Server)
	}
	for i := range c.Shards {
		words = append(words, &c.Shards[i].Name)
	}
	if c.Postgres != nil {
		for i := range c.Postgres.Users {
			words = append(words, &c.Postgres.Users[i].PoolMode)
		}
	}
	for i := range c.Keyspaces {
		k := &c.Keyspaces[i]
		words = append(words, &k.Name)
		k.Pattern = foldTypes(k.Pattern)
	}
	for _, word := range words {
		*word = FoldName(*word)
	}
	if c.Log.Level == "warning" {
		c.Log.Level = "warn"
	}
}

var typedField = regexp.MustCompile(`\{(\w+): *(\w+)\}`)

// foldTypes spells the types of a pattern's fields as package keyspace does. PostgreSQL's names of them are taken too.
func foldTypes(pattern string) string {
	return typedField.ReplaceAllStringFunc(pattern, func(field string) string {
		m := typedField.FindStringSubmatch(field)
		switch strings.ToLower(m[2]) {
		case "int", "integer", "smallint", "bigint", "int2", "int4", "int8", "smallserial", "serial", "bigserial":
			return "{" + m[1] + ":int}"
		case "text", "varchar", "string":
			return "{" + m[1] + ":text}"
		case "uuid":
			return "{" + m[1] + ":uuid}"
		}
		return field
	})
}
