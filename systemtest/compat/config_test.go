package compat

import (
	"crypto/sha256"
	"encoding/base64"
	"path/filepath"
	"regexp"
	"testing"

	"ringside/internal/rig"
)

// Guards that every key of the release's file is still one. The decoder takes its keys from the tags of config.Config.
func TestConfigurationKeysAreStillThere(t *testing.T) {
	forEachRelease(t, rig.Size(newest, older), func(t *testing.T, release, present *build) {
		keysOf := func(b *build) set {
			keys := set{}
			for _, key := range taggedKeys(b.typeOf(t, "ringside/sidecar/config", "Config"), "yaml", taggedKey{}) {
				keys[key.path] = true
			}
			return keys
		}
		wantKept(t, keysOf(release), keysOf(present), release.samples.key)
	})
}

// Guards that the values of those keys are still allowed. check-config contacts none of the hosts in the file.
func TestTheReferenceConfigurationOfTheReleaseIsAccepted(t *testing.T) {
	forEachRelease(t, rig.Size(newest, older), func(t *testing.T, release, present *build) {
		const reference = "docs/ringside.yaml"
		var env []string
		variable := regexp.MustCompile(`"env:(\w+?)(_DSN)?"`)
		for _, found := range variable.FindAllStringSubmatch(release.read(t, reference), -1) {
			if name, dsn := found[1], found[2]; dsn != "" {
				env = append(env, name+dsn+"=postgres://ringside@127.0.0.1/app")
			} else {
				secret := sha256.Sum256([]byte(name)) // a gossip key, which does for a password too; tokens must differ
				env = append(env, name+"="+base64.StdEncoding.EncodeToString(secret[:]))
			}
		}
		for _, b := range []*build{release, present} {
			b.run(t, env, "check-config", filepath.Join(release.source, reference)).Succeeds()
		}
	})
}
