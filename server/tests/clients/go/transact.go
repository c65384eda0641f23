// The programs of `Libraries` in ../test_transactions.py.
package main

import (
	"fmt"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
)

// franz-go commits only offsets that it has read, so it copies the topic "input".
func (it franz) transact() {
	session := must(kgo.NewGroupTransactSession(kgo.SeedBrokers(it.servers...), kgo.TransactionalID(it.topic),
		kgo.ConsumerGroup(it.topic), kgo.ConsumeTopics("input")))
	for number := 1; number <= 4; number++ {
		// After an abort, it reads that record again.
		for read := int64(0); read < int64(number); {
			session.PollRecords(ctx, 1).EachRecord(func(record *kgo.Record) { read = record.Offset + 1 })
		}
		check(session.Begin())
		check(session.ProduceSync(ctx, &kgo.Record{Topic: it.topic, Value: fmt.Appendf(nil, "v%d", number)}).FirstErr())
		must(session.End(ctx, number%2 == 1))
	}
	session.Close()
	reader := it.client(kgo.ConsumeTopics(it.topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	for left := 2; left > 0; {
		for _, record := range reader.PollFetches(ctx).Records() {
			fmt.Println(string(record.Value))
			left--
		}
	}
}

func (it ibm) transact() {
	config := sarama.NewConfig()
	config.Producer.Transaction.ID, config.Producer.Idempotent, config.Net.MaxOpenRequests = it.topic, true, 1
	config.Producer.RequiredAcks, config.Producer.Return.Successes = sarama.WaitForAll, true
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	producer := must(sarama.NewSyncProducer(it.servers, config))
	for number := int64(1); number <= 4; number++ {
		check(producer.BeginTxn())
		value := sarama.StringEncoder(fmt.Sprint("v", number))
		check(producer.SendMessages([]*sarama.ProducerMessage{{Topic: it.topic, Value: value}}))
		check(producer.AddOffsetsToTxn(map[string][]*sarama.PartitionOffsetMetadata{"input": {{Offset: number}}}, it.topic))
		if number%2 == 1 {
			check(producer.CommitTxn())
		} else {
			check(producer.AbortTxn())
		}
	}
	reader := must(must(sarama.NewConsumer(it.servers, config)).ConsumePartition(it.topic, 0, 0))
	for range 2 {
		fmt.Println(string((<-reader.Messages()).Value))
	}
}
