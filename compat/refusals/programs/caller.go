// Executes the commands that calls.py describes, with go-zookeeper.
package main

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
)

type session struct {
	client *zk.Conn
	losses atomic.Int32
}

var sessions sync.Map

var codes = map[error]int{
	nil: 0, zk.ErrConnectionClosed: -4, zk.ErrNoServer: -4, zk.ErrShortBuffer: -5, zk.ErrBadArguments: -8, zk.ErrNoNode: -101,
	zk.ErrNodeExists: -110, zk.ErrAuthFailed: -115,
}

var states = map[zk.State]string{zk.StateHasSession: "connected", zk.StateDisconnected: "disconnected", zk.StateExpired: "expired"}

func code(err error) string {
	if number, ok := codes[err]; ok {
		return fmt.Sprint(number)
	}
	return strings.TrimPrefix(err.Error(), "unknown error: ")
}

func open(number, servers string, timeout time.Duration) *session {
	// Unlike the channel, the callback loses no event.
	report := zk.WithEventCallback(func(event zk.Event) {
		if name, ok := states[event.State]; ok && event.Type == zk.EventSession {
			fmt.Printf("%s.state %s\n", number, name)
		}
	})
	client, events, err := zk.Connect(strings.Split(servers, ","), timeout, zk.WithLogInfo(false), report)
	if err != nil {
		panic(err)
	}
	for (<-events).State != zk.StateHasSession {
	}
	opened := &session{client: client}
	go func() {
		for event := range events {
			if event.State == zk.StateConnecting {
				opened.losses.Add(1)
			}
		}
	}()
	return opened
}

func perform(client *zk.Conn, operation, path string, data []byte, acl []zk.ACL) string {
	var err error
	switch operation {
	case "create":
		_, err = client.Create(path, data, zk.FlagPersistent, acl)
	case "createContainer":
		_, err = client.CreateContainer(path, data, zk.FlagContainer, acl)
	case "createTTL":
		_, err = client.CreateTTL(path, data, zk.FlagTTL, acl, 10*time.Minute)
	case "ephemeral":
		if path, err = client.Create(path, data, zk.FlagEphemeral, acl); err == nil {
			return "0 " + path
		}
	case "owner":
		var stat *zk.Stat
		if data, stat, _, err = client.GetW(path); err == nil {
			return fmt.Sprintf("0 %x %d", uint64(stat.EphemeralOwner), len(data))
		}
	case "setData":
		_, err = client.Set(path, data, -1)
	case "setACL":
		_, err = client.SetACL(path, acl, -1)
	case "delete":
		err = client.Delete(path, -1)
	case "multi":
		_, err = client.Multi(&zk.CreateRequest{Path: path + "0", Data: data, Acl: acl}, &zk.CreateRequest{Path: path + "1", Data: data, Acl: acl})
	case "emptyMulti":
		_, err = client.Multi()
	case "reconfig":
		_, err = client.IncrementalReconfig([]string{path}, nil, -1)
	case "exists":
		_, _, _, err = client.ExistsW(path)
	case "getData":
		_, _, _, err = client.GetW(path)
	case "getChildren2":
		_, _, _, err = client.ChildrenW(path)
	case "getACL":
		_, _, err = client.GetACL(path)
	case "sync":
		_, err = client.Sync(path)
	case "auth":
		err = client.AddAuth("digest", data)
	case "close":
		client.Close()
	default:
		panic("unknown operation " + operation)
	}
	return code(err)
}

func execute(line string) {
	var padding, size, entries int
	var label, operation, path string
	if _, err := fmt.Sscan(line, &label, &operation, &path, &padding, &size, &entries); err != nil {
		panic(err)
	}
	number, _, _ := strings.Cut(label, ".")
	if operation == "open" {
		sessions.Store(number, open(number, path, time.Duration(size)*time.Millisecond))
	}
	found, _ := sessions.Load(number)
	current := found.(*session)
	if operation == "open" || operation == "state" {
		fmt.Printf("%s %x %d\n", label, uint64(current.client.SessionID()), current.losses.Load())
		return
	}
	acl := zk.WorldACL(zk.PermAll)
	for len(acl) <= entries {
		acl = append(acl, zk.AuthACL(zk.PermAll)...)
	}
	fmt.Println(label, perform(current.client, operation, path+strings.Repeat("x", padding), bytes.Repeat([]byte("x"), size), acl))
}

func main() {
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		go execute(input.Text())
	}
}
