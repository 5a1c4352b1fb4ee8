// A member on go-zookeeper: it registers itself and watches its configuration. The argument is `correct` or names a bug.
package main

import (
	"log"
	"os"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"
)

const pause = 200 * time.Millisecond

var anyone = zk.WorldACL(zk.PermAll)

// stayRegistered creates the znode whenever it is missing, also if it was left by an earlier session.
func stayRegistered(conn *zk.Conn) {
	for ; ; time.Sleep(pause) {
		exists, _, changed, err := conn.ExistsW("/member")
		if err == nil && !exists {
			_, err = conn.Create("/member", nil, zk.FlagEphemeral, anyone)
		}
		if err == nil {
			<-changed
		}
	}
}

func watch(conn *zk.Conn, stopOnError bool) {
	for ; ; time.Sleep(pause) {
		_, _, changed, err := conn.ExistsW("/config")
		if err == nil {
			err = (<-changed).Err
		}
		if err != nil && stopOnError {
			log.Print("cannot watch the configuration: ", err)
			return
		}
	}
}

// submit repeats each create until it succeeds.
func submit(conn *zk.Conn) {
	for now := range time.Tick(500 * time.Millisecond) {
		for {
			if _, err := conn.Create("/job-", []byte(now.String()), zk.FlagSequence, anyone); err == nil {
				break
			}
			time.Sleep(pause)
		}
	}
}

func main() {
	mode := os.Args[1]
	conn, events, err := zk.Connect(strings.Split(os.Getenv("OSTLER_SERVERS"), ","), 10*time.Second)
	if err != nil {
		log.Fatal(err)
	}
	go watch(conn, mode == "watch-ends-on-error")
	if mode == "registers-once" {
		if _, err := conn.Create("/member", nil, zk.FlagEphemeral, anyone); err != nil {
			log.Fatal(err)
		}
	} else {
		go stayRegistered(conn)
	}
	if mode == "retries-sequential" {
		go submit(conn)
	}
	for event := range events {
		if event.State == zk.StateExpired && mode == "exits-on-expiry" {
			log.Fatal("the session has expired")
		}
	}
}
