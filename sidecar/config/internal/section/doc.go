// Package section has the sections of the configuration that have gained keys since their release, and the types of
// their values. Package config keeps their released names, and decodes and checks them.
//
// It imports nothing of ringside.
package section
