package propose

import (
	"cmp"
	"runtime"

	"ringside/internal/each"
	"ringside/internal/twempool"
)

// This file has the key twemproxy, with which the sidecars look for each key where the pool has it.

// placement returns the pool's settings with twemproxy's defaults. twemproxy is taken to run on a machine like this
// one.
func (p *pool) placement() twempool.Settings {
	settings := twempool.Settings{
		Hash: cmp.Or(p.hash, twempool.FNV), Distribution: cmp.Or(p.distribution, twempool.Ketama), HashTag: p.hashTag,
	}
	unsignedChar := runtime.GOOS == "linux" && runtime.GOARCH == "arm64"
	if settings.Hash == twempool.FNV && unsignedChar {
		settings.Hash = twempool.FNVUnsigned
	}
	return settings
}

// placementError says why ringside cannot place keys as the pool does; nil: it can.
func (p *pool) placementError() error {
	_, err := twempool.New(p.placement(), each.Map(p.servers, func(s server) twempool.Server { return s.pooled }))
	return err
}

// placesLikePool reports whether the text has the key twemproxy. A single server needs none.
func (d *draft) placesLikePool() bool {
	return d.pool != nil && len(d.servers) > 1 && d.pool.placementError() == nil
}

// sharesWithPool reports whether the sidecars and twemproxy can serve the keys at the same time.
func (d *draft) sharesWithPool() bool { return d.placesLikePool() && d.pool.database == 0 }

func (d *draft) renderPlacement(p *page) {
	if !d.placesLikePool() {
		return
	}
	settings := d.pool.placement()
	p.section("Until `ringside cache adopt`, the keys stay where twemproxy's pool has them, so both proxies can serve " +
		"them at once. Remove this key afterwards.")
	p.linef("twemproxy:")
	p.linef("  hash: %s", settings.Hash)
	p.linef("  distribution: %s", settings.Distribution)
	if settings.HashTag != "" {
		p.linef("  hash_tag: %s", quote(settings.HashTag))
	}
	p.linef("  servers:")
	for _, s := range d.servers {
		p.linef("    - { cache: %s, name: %s, weight: %d }", word(s.Name), quote(s.pooled.Name), s.pooled.Weight)
	}
}

// warnOfPlacement says what keeps the two proxies from finding the same keys.
func (d *draft) warnOfPlacement() {
	if len(d.servers) < 2 {
		return
	}
	if err := d.pool.placementError(); err != nil {
		d.warnf("ringside cannot place keys as this pool does, so the two cannot serve at the same time: %v", err)
	} else if d.pool.ejects && d.sharesWithPool() {
		d.warnf("set auto_eject_hosts to false in twemproxy until it is gone: after an ejection it uses keys on other " +
			"servers than ringside does")
	}
}
