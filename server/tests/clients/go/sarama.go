package main

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/IBM/sarama"
)

type ibm struct {
	servers []string
	topic   string
}

func (it ibm) admin() sarama.ClusterAdmin {
	return must(sarama.NewClusterAdmin(it.servers, sarama.NewConfig()))
}

func (it ibm) create() {
	day := "86400000"
	detail := sarama.TopicDetail{NumPartitions: 3, ReplicationFactor: int16(len(it.servers))}
	detail.ConfigEntries = map[string]*string{"retention.ms": &day}
	check(it.admin().CreateTopic(it.topic, &detail, false))
}

func (it ibm) produce(from, to int) {
	producer := must(sarama.NewSyncProducer(it.servers, nil))
	var messages []*sarama.ProducerMessage
	for number := from; number < to; number++ {
		key, value, header := record(number)
		messages = append(messages, &sarama.ProducerMessage{
			Topic:   it.topic,
			Key:     sarama.ByteEncoder(key),
			Value:   sarama.ByteEncoder(value),
			Headers: []sarama.RecordHeader{{Key: []byte("h"), Value: header}},
		})
	}
	check(producer.SendMessages(messages))
	for _, message := range messages {
		fmt.Println(message.Partition, message.Offset, string(must(message.Value.Encode())))
	}
	check(producer.Close())
}

type handler struct {
	missing atomic.Int64
	stop    context.CancelFunc
}

func (*handler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (it *handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for m := range claim.Messages() {
		header := m.Headers[0]
		fmt.Printf("%d %d %s %s %s=%s\n", m.Partition, m.Offset, m.Key, m.Value, header.Key, header.Value)
		session.MarkMessage(m, "")
		if it.missing.Add(-1) == 0 {
			it.stop()
		}
	}
	return nil
}

func (it ibm) consume(count int) {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	group := must(sarama.NewConsumerGroup(it.servers, it.topic, config))
	running, stop := context.WithCancel(ctx)
	reader := &handler{stop: stop}
	reader.missing.Store(int64(count))
	for running.Err() == nil {
		check(group.Consume(running, []string{it.topic}, reader))
	}
	check(group.Close())
}

func (it ibm) describe() {
	client := must(sarama.NewClient(it.servers, sarama.NewConfig()))
	admin := must(sarama.NewClusterAdminFromClient(client))
	nodes, _, err := admin.DescribeCluster()
	fmt.Println("nodes", len(must(nodes, err)))
	topic := must(admin.ListTopics())[it.topic]
	fmt.Println("partitions", topic.NumPartitions)
	fmt.Println("retention.ms", *topic.ConfigEntries["retention.ms"])
	for name := range must(admin.ListConsumerGroups()) {
		fmt.Println("groups", name)
	}
	fmt.Println("state", must(admin.DescribeConsumerGroups([]string{it.topic}))[0].State)
	for partition, block := range must(admin.ListConsumerGroupOffsets(it.topic, nil)).Blocks[it.topic] {
		fmt.Println("committed", partition, block.Offset)
		fmt.Println("end", partition, must(client.GetOffset(it.topic, partition, sarama.OffsetNewest)))
	}
}

func (it ibm) change() {
	admin, days := it.admin(), "172800000"
	check(admin.DeleteRecords(it.topic, map[int32]int64{0: 2}))
	configs := map[string]sarama.IncrementalAlterConfigsEntry{"retention.ms": {Value: &days}}
	check(admin.IncrementalAlterConfig(sarama.TopicResource, it.topic, configs, false))
	check(admin.CreatePartitions(it.topic, 4, nil, false))
}

func (it ibm) remove() {
	admin := it.admin()
	check(admin.DeleteConsumerGroup(it.topic))
	check(admin.DeleteTopic(it.topic))
}
