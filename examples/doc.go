// Package examples has nothing but tests of what a new user meets first: the examples, each in a folder of its own,
// the commands of the README and of the demo, and what `make install` and `make dist` produce.
package examples
