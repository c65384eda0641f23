package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

type caller struct {
	*kgo.Client
	topic string
	sent  int
}

// Makes one call of franz-go for each line of input. ../test_differences.py describes the lines.
func calls(words []string) {
	// The values are mostly spaces. Without compression, they keep their size.
	options := []kgo.Opt{
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.AllowAutoTopicCreation(),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
	}
	if timeout := must(time.ParseDuration(words[2] + "ms")); timeout > 0 {
		options = append(options, kgo.TransactionalID(words[1]), kgo.TransactionTimeout(timeout))
	}
	if len(words) > 3 {
		options = append(options, kgo.BrokerMaxWriteBytes(int32(must(strconv.Atoi(words[3])))))
	}
	it := caller{Client: franz{servers: strings.Split(words[0], ",")}.client(options...), topic: words[1]}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		answer, err := it.call(strings.Fields(input.Text()))
		if refusal, ok := errors.AsType[*kerr.Error](err); ok {
			answer = refusal.Message
		} else if err != nil {
			answer = err.Error()
		}
		fmt.Println(answer)
	}
}

func (it *caller) call(words []string) (string, error) {
	number := func(index int) int { return must(strconv.Atoi(words[index])) }
	switch words[0] {
	case "send":
		return "ok", it.send(number(1), number(2), number(3), number(4))
	case "begin":
		return "ok", it.BeginTransaction()
	case "commit", "abort":
		return "ok", it.EndTransaction(ctx, words[0] == "commit")
	case "read":
		it.AddConsumeTopics(it.topic)
		fetches := it.PollRecords(ctx, 1)
		if err := fetches.Err(); err != nil {
			return "", err
		}
		return string(bytes.TrimSpace(fetches.Records()[0].Value)), nil
	case "committed":
		offsets, err := kadm.NewClient(it.Client).FetchOffsets(ctx, "g")
		return fmt.Sprint(offsets[it.topic][0].At), err
	}
	panic("unknown call")
}

func (it *caller) send(count, size, partitions, headers int) error {
	var records []*kgo.Record
	for index := range count {
		records = append(records, &kgo.Record{
			Topic: it.topic, Partition: int32(index % partitions), Headers: make([]kgo.RecordHeader, headers),
			Value: []byte(strconv.Itoa(it.sent) + strings.Repeat(" ", size)),
		})
		it.sent++
	}
	return it.ProduceSync(ctx, records...).FirstErr()
}
