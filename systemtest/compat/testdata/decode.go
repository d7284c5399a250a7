// This program fails unless each file that it is given holds a valid topology. The tests run it in a release's module.
package main

import (
	"log"
	"os"

	"ringside/sidecar/topology"
)

func main() {
	for _, file := range os.Args[1:] {
		encoded, err := os.ReadFile(file)
		if err == nil {
			_, err = topology.Decode(encoded)
		}
		if err != nil {
			log.Fatalf("%s: %v", file, err)
		}
	}
}
