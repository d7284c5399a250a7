package rowroute

import (
	"time"

	"ringside/shard"
)

// Withheld reports whether the row's shard keeps readers from its copy by now, as it does with all rows when its
// database has started again. It does not allocate.
func (p *Target) Withheld() bool {
	_, standing := p.confirmation.Trust(time.Time{}, 0, p.cacheVnode)
	return standing == shard.Avoided
}
