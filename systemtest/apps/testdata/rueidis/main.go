// Command rueidis reads a plain key and a row through the client-side cache of rueidis, with its default options, at
// REDIS_URL. It changes each at OTHER_REDIS_URL, and reads until it sees the change.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/redis/rueidis"
)

// ttl outlasts the test, so only an invalidation ends a cached copy.
const ttl = time.Hour

func main() {
	reader, writer := connect("REDIS_URL"), connect("OTHER_REDIS_URL")
	defer reader.Close()
	defer writer.Close()
	for _, key := range []string{"profile", "user:1"} {
		for _, name := range []string{"Ada", "Grace", "Edsger"} {
			set := writer.B().Set().Key(key).Value(fmt.Sprintf(`{"name":%q}`, name)).Build()
			check(writer.Do(context.Background(), set).Error())
			awaitCached(reader, key, name)
			fmt.Println(key, name)
		}
	}
}

func connect(variable string) rueidis.Client {
	client, err := rueidis.NewClient(rueidis.MustParseURL(os.Getenv(variable)))
	check(err)
	return client
}

// awaitCached returns when the client's own cache answers with that name.
func awaitCached(client rueidis.Client, key, name string) {
	for ; ; time.Sleep(10 * time.Millisecond) {
		result := client.DoCache(context.Background(), client.B().Get().Key(key).Cache(), ttl)
		value, err := result.AsBytes()
		check(err)
		var user struct{ Name string }
		check(json.Unmarshal(value, &user))
		if result.IsCacheHit() && user.Name == name {
			return
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
