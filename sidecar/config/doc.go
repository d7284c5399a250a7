// Package config reads the configuration file of a sidecar: one YAML document, whose keys docs/ringside.yaml lists.
//
// Everything that can be said about the file without a network is said at once: Load reports all faults of a file, each
// with its line and column, sorted, and never only the first one. Nothing is guessed: an unknown key, a key given
// twice, a value of another type, a second document, an alias or a merge key is a fault, and so is a key without a
// value.
//
// Any value may stand outside the file, as env:NAME or file:PATH, or have ${NAME} in it. That is resolved for each
// scalar after the YAML is parsed, so a value can hold any bytes. Each spelling of an address, a word, a duration or a
// size comes to one form in Config; the Parse functions do the same for the command line. A value that is accepted but
// probably not what was meant is one of Config.Warnings.
//
// A secret (a password, the token, a gossip key, the password of a connection string) is never part of an error, and
// prints itself masked; so does Masked, the effective configuration as YAML. Redact masks a text of unknown form.
//
// The package checks keyspaces and the settings of the near cache itself, because it knows their positions in the file.
// Each component has its own Config, which package sidecar fills from this one.
package config
