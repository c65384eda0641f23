// Uses a cluster with franz-go or sarama: clients LIBRARY STEP SERVERS TOPIC [NUMBER...].
// ../journey.py describes the steps, and checks what they print.
package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// The group of a topic has the name of the topic.
type library interface {
	create()
	produce(from, to int)
	consume(count int)
	describe()
	change()
	remove()
	transact()
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func record(number int) (key, value, header []byte) {
	return fmt.Appendf(nil, "k%d", number%20), fmt.Appendf(nil, "v%d", number), fmt.Appendf(nil, "h%d", number)
}

func main() {
	if os.Args[1] == "member" {
		member(os.Args[2:])
		return
	}
	if os.Args[1] == "calls" {
		calls(os.Args[2:])
		return
	}
	servers, topic := strings.Split(os.Args[3], ","), os.Args[4]
	client := map[string]library{"franz-go": franz{servers, topic}, "sarama": ibm{servers, topic}}[os.Args[1]]
	number := func(index int) int { return must(strconv.Atoi(os.Args[5+index])) }
	map[string]func(){
		"create":   client.create,
		"produce":  func() { client.produce(number(0), number(1)) },
		"consume":  func() { client.consume(number(0)) },
		"describe": client.describe,
		"change":   client.change,
		"remove":   client.remove,
		"transact": client.transact,
	}[os.Args[2]]()
}
