package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A member of a group, with franz-go. ../members.py describes its arguments and its output.
func member(words []string) {
	servers, name, topic, protocol, assignor, instance := words[0], words[1], words[2], words[3], words[4], words[5]
	say := func(what string) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
			line := name + " " + what
			for topic, partitions := range topics {
				for _, partition := range partitions {
					line += fmt.Sprintf(" %s:%d", topic, partition)
				}
			}
			fmt.Println(line)
		}
	}
	options := []kgo.Opt{
		kgo.ConsumerGroup("g"), kgo.ConsumeTopics(topic), kgo.ClientID(name), kgo.FetchMaxWait(200 * time.Millisecond),
		kgo.AutoCommitInterval(200 * time.Millisecond), kgo.HeartbeatInterval(200 * time.Millisecond),
		kgo.MetadataMinAge(100 * time.Millisecond), kgo.MetadataMaxAge(time.Second),
		kgo.OnPartitionsAssigned(say("gets")), kgo.OnPartitionsRevoked(say("gives")), kgo.OnPartitionsLost(say("loses")),
	}
	if protocol == "consumer" {
		options = append(options, kgo.ServerSideBalancer())
	}
	if assignor == "range" {
		options = append(options, kgo.Balancers(kgo.RangeBalancer()))
	}
	if strings.HasPrefix(topic, "^") {
		options = append(options, kgo.ConsumeRegex())
	}
	if instance != "" {
		options = append(options, kgo.InstanceID(instance))
	}
	client := franz{servers: strings.Split(servers, ",")}.client(options...)
	defer client.Close()

	running, stop := context.WithCancel(ctx)
	go func() {
		defer stop()
		must(os.Stdin.Read(make([]byte, 1)))
	}()
	for running.Err() == nil {
		for _, it := range client.PollFetches(running).Records() {
			fmt.Printf("%s read %s:%d %d\n", name, it.Topic, it.Partition, it.Offset)
		}
	}
}
