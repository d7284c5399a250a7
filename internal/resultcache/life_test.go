package resultcache

import (
	"testing"
	"time"
)

const (
	mib      = 1 << 20
	testRate = 512 << 10
	testTTL  = 6 * time.Hour
	// testQuota is what one sidecar stores at testRate in ordinaryLife.
	testQuota = testRate * 600
)

func TestWhichLifeAnEntryGets(t *testing.T) {
	for name, c := range map[string]struct {
		ttl    time.Duration
		server Server
		want   time.Duration
	}{
		"much room":                {testTTL, Server{Used: 290 * mib, Limit: 800 * mib}, testTTL},
		"half of the ceiling":      {testTTL, Server{Used: 300 * mib, Limit: 800 * mib}, ordinaryLife},
		"before the last eighth":   {testTTL, Server{Used: 520 * mib, Limit: 800 * mib}, ordinaryLife},
		"in the last eighth":       {testTTL, Server{Used: 530 * mib, Limit: 800 * mib}, shortLife},
		"it evicts freely":         {testTTL, Server{Used: 800 * mib, Limit: EvictsFreely}, testTTL},
		"no maxmemory":             {testTTL, Server{Used: 90 * mib}, testTTL},
		"a third of the quota":     {testTTL, Server{Used: 100 * mib}, ordinaryLife},
		"servers share the quota":  {testTTL, Server{Used: 50 * mib, Among: 2}, ordinaryLife},
		"no probe yet":             {testTTL, Server{}, ordinaryLife},
		"an hour is a bound":       {time.Hour, Server{Used: mib}, time.Hour},
		"the default never varies": {ordinaryLife, Server{Used: 530 * mib, Limit: 800 * mib}, ordinaryLife},
		"nor does a shorter TTL":   {time.Second, Server{Used: 530 * mib, Limit: 800 * mib}, time.Second},
	} {
		b, now := Budget{Rate: testRate, TTL: c.ttl}, time.Unix(0, 0)
		if life, refusal := b.Take(now, 1000, c.server); life != c.want {
			t.Errorf("%s: a result gets %v %s, want %v", name, life, refusal, c.want)
		}
		if life, refusal := b.TakeToken(now, c.server); life != 2*c.want {
			t.Errorf("%s: a token gets %v %s, want %v", name, life, refusal, 2*c.want)
		}
	}
}

// flood is a load of results that nobody reads again, on one server that is probed once a second.
type flood struct {
	limit, plain int64 // the server's maxmemory, and what its other keys take
	sidecars     int
	perSecond    int           // results that each sidecar offers
	podLife      time.Duration // after which each sidecar is replaced; 0: never
	lasts        time.Duration
}

// floodSize is the size of a flood's results.
const floodSize = 32 << 10

// run returns the most memory that results have taken, and the longest time in which none was stored.
func (f flood) run(ttl time.Duration) (peak int64, shutOut time.Duration) {
	var budgets []Budget
	var held int64
	var lastStored time.Duration
	expiring := map[time.Duration]int64{}
	for at := time.Duration(0); at < f.lasts; at += time.Second {
		if at == 0 || f.podLife > 0 && at%f.podLife == 0 {
			budgets = make([]Budget, f.sidecars)
		}
		held -= expiring[at]
		probed := Server{Used: f.plain + held, Limit: f.limit}
		for i := range budgets {
			b := &budgets[i]
			b.Rate = testRate
			b.TTL = ttl
			for range f.perSecond {
				if life, refusal := b.Take(time.Unix(0, 0).Add(at), floodSize, probed); refusal == "" {
					held += floodSize
					expiring[at+life] += floodSize
					lastStored = at
				}
			}
		}
		peak = max(peak, held)
		shutOut = max(shutOut, at-lastStored)
	}
	return peak, shutOut
}

func TestLongLivesKeepNewResultsOutNoLongerThanTheDefault(t *testing.T) {
	for _, limit := range []int64{64 * mib, 512 * mib} {
		for _, plain := range []int64{mib, limit / 4, limit / 2, limit / 10 * 7} {
			for _, f := range []flood{
				{sidecars: 1, perSecond: 2},
				{sidecars: 1, perSecond: 20},
				{sidecars: 6, perSecond: 20},
				{sidecars: 3, perSecond: 20, podLife: time.Minute},
			} {
				f.limit = limit
				f.plain = plain
				f.lasts = time.Hour
				_, byDefault := f.run(ordinaryLife)
				peak, shutOut := f.run(testTTL)
				if shutOut > byDefault {
					t.Errorf("%+v: nothing is stored for %v, and by default for %v", f, shutOut, byDefault)
				}
				if plain+peak > limit/4*3 {
					t.Errorf("%+v: results take %d bytes, and leave less than a quarter", f, peak)
				}
			}
		}
	}
}

func TestWithoutMaxmemoryLongLivesTakeNoMoreMemory(t *testing.T) {
	for _, f := range []flood{
		{sidecars: 1, perSecond: 1},
		{sidecars: 1, perSecond: 20},
		{sidecars: 4, perSecond: 20},
		{sidecars: 1, perSecond: 20, podLife: 5 * time.Minute},
	} {
		f.plain = mib
		f.lasts = testTTL + time.Hour
		if peak, _ := f.run(testTTL); peak > int64(f.sidecars)*testQuota {
			t.Errorf("%+v: results take %d MiB, want at most %d for each sidecar", f, peak/mib, testQuota/mib)
		}
	}
}
