// Executes the commands that contenders.py describes, with the Lock of go-zookeeper. With the argument "reader", another goroutine uses
// the same session, so that a request waits behind the refused one.
package main

import (
	"bufio"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"
)

func open(servers string, timeout time.Duration) (*zk.Conn, error) {
	client, events, err := zk.Connect(strings.Split(servers, ","), timeout)
	if err != nil {
		return nil, err
	}
	for (<-events).State != zk.StateHasSession {
	}
	go func() {
		for event := range events {
			switch event.State {
			case zk.StateConnecting:
				fmt.Println("disconnected")
			case zk.StateExpired:
				fmt.Println("error the session expired")
			}
		}
	}()
	return client, nil
}

// Lock leaves its znode behind if it loses the connection after the create, and the next Lock would wait for that znode for ever.
func removeOwnZnodes(client *zk.Conn, path string) error {
	children, _, err := client.Children(path)
	if err != nil {
		return err
	}
	for _, child := range children {
		_, stat, err := client.Exists(path + "/" + child)
		if err == nil && stat.EphemeralOwner == client.SessionID() {
			err = client.Delete(path+"/"+child, -1)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func acquire(client *zk.Conn, path string) error {
	lock := zk.NewLock(client, path, zk.WorldACL(zk.PermAll))
	err := lock.LockWithData(make([]byte, 8))
	for err == zk.ErrConnectionClosed || err == zk.ErrNoServer {
		fmt.Println("retries", err)
		if err = removeOwnZnodes(client, path); err == nil {
			err = lock.LockWithData(make([]byte, 8))
		}
	}
	return err
}

func read(client *zk.Conn) {
	for client.State() != zk.StateDisconnected {
		time.Sleep(time.Second)
		if _, _, err := client.Exists("/"); err != nil {
			return
		}
	}
}

func main() {
	var client *zk.Conn
	var path string
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		var err error
		switch words := strings.Fields(input.Text()); words[0] {
		case "open":
			timeoutMs, _ := strconv.Atoi(words[2])
			path = words[3]
			if client, err = open(words[1], time.Duration(timeoutMs)*time.Millisecond); err == nil {
				fmt.Printf("opened %x\n", uint64(client.SessionID()))
			}
		case "acquire":
			fmt.Println("acquiring")
			if len(os.Args) > 1 {
				go read(client)
			}
			if err = acquire(client, path); err == nil {
				fmt.Println("holds")
			}
		case "write":
			bytes, _ := strconv.Atoi(words[1])
			if _, err = client.Set(path, make([]byte, bytes), -1); err == nil {
				fmt.Println("written 0")
			} else if err == zk.ErrBadArguments {
				fmt.Println("written -8")
				err = nil
			}
		case "close":
			client.Close()
			fmt.Println("closed")
		}
		if err != nil {
			fmt.Println("error", err)
		}
	}
}
