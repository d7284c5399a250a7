// Package relay is a TCP path on 127.0.0.1 that tests and benchmarks can delay, cut, redirect or listen to. Tests get
// one from package rig, which closes it for them.
//
// It knows no protocol.
package relay
