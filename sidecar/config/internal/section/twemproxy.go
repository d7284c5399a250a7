package section

// Twemproxy is the pool of twemproxy whose placement a first topology gives database 0.
type Twemproxy struct {
	Hash         string            `yaml:"hash"`         // default fnv1a_64
	Distribution string            `yaml:"distribution"` // default ketama
	HashTag      string            `yaml:"hash_tag"`     // two characters; empty: keys have no tag
	Servers      []TwemproxyServer `yaml:"servers"`
}

// TwemproxyServer is one server of the pool.
type TwemproxyServer struct {
	Cache  string `yaml:"cache"`  // its name among the caches
	Name   string `yaml:"name"`   // what twemproxy hashes: its name in the pool, or else its host:port there
	Weight int    `yaml:"weight"` // in the pool; default 1
}
