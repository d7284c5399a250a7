// Package redisinfo parses the replies of a Redis server to INFO and CLIENT LIST.
//
// Servers and versions differ in their fields, so the parsers ignore unknown ones and give missing ones their zero
// value. All functions are pure.
package redisinfo
