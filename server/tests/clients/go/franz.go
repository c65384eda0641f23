package main

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

type franz struct {
	servers []string
	topic   string
}

var ctx = context.Background()

func (it franz) client(options ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(append(options, kgo.SeedBrokers(it.servers...))...))
}

func (it franz) create() {
	configs := map[string]*string{"retention.ms": kadm.StringPtr("86400000")}
	must(kadm.NewClient(it.client()).CreateTopic(ctx, 3, int16(len(it.servers)), configs, it.topic))
}

func (it franz) produce(from, to int) {
	var records []*kgo.Record
	for number := from; number < to; number++ {
		key, value, header := record(number)
		headers := []kgo.RecordHeader{{Key: "h", Value: header}}
		records = append(records, &kgo.Record{Topic: it.topic, Key: key, Value: value, Headers: headers})
	}
	for _, result := range it.client().ProduceSync(ctx, records...) {
		check(result.Err)
		fmt.Println(result.Record.Partition, result.Record.Offset, string(result.Record.Value))
	}
}

func (it franz) consume(count int) {
	client := it.client(kgo.ConsumerGroup(it.topic), kgo.ConsumeTopics(it.topic))
	defer client.Close()
	for count > 0 {
		fetches := client.PollFetches(ctx)
		check(fetches.Err())
		for _, r := range fetches.Records() {
			header := r.Headers[0]
			fmt.Printf("%d %d %s %s %s=%s\n", r.Partition, r.Offset, r.Key, r.Value, header.Key, header.Value)
			count--
		}
	}
	check(client.CommitUncommittedOffsets(ctx))
}

func (it franz) describe() {
	admin := kadm.NewClient(it.client())
	metadata := must(admin.Metadata(ctx))
	fmt.Println("nodes", len(metadata.Brokers))
	fmt.Println("partitions", len(metadata.Topics[it.topic].Partitions))
	for _, config := range must(admin.DescribeTopicConfigs(ctx, it.topic))[0].Configs {
		if config.Key == "retention.ms" {
			fmt.Println(config.Key, config.MaybeValue())
		}
	}
	fmt.Println("groups", must(admin.ListGroups(ctx)).Groups()[0])
	group := must(admin.Lag(ctx, it.topic))[it.topic]
	check(group.Error())
	fmt.Println("state", group.State)
	for _, lag := range group.Lag.Sorted() {
		fmt.Println("committed", lag.Partition, lag.Commit.At)
		fmt.Println("end", lag.Partition, lag.End.Offset)
	}
}

func (it franz) change() {
	admin := kadm.NewClient(it.client())
	var offsets kadm.Offsets
	offsets.AddOffset(it.topic, 0, 2, -1)
	check(must(admin.DeleteRecords(ctx, offsets)).Error())
	configs := []kadm.AlterConfig{{Name: "retention.ms", Value: kadm.StringPtr("172800000")}}
	check(must(admin.AlterTopicConfigs(ctx, configs, it.topic))[0].Err)
	check(must(admin.UpdatePartitions(ctx, 4, it.topic)).Error())
}

func (it franz) remove() {
	admin := kadm.NewClient(it.client())
	must(admin.DeleteGroup(ctx, it.topic))
	must(admin.DeleteTopic(ctx, it.topic))
}
