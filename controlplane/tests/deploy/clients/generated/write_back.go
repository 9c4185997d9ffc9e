// Reads each config entry that a line of the input names, and writes it back, with the generated Go client.
package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"

	"weft.example/generated/weft"
)

func main() {
	ctx := context.Background()
	client := must(weft.NewClientWithResponses(os.Getenv("CONSUL_HTTP_ADDR"), weft.WithRequestEditorFn(authorize)))

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var words [3]string
		check(json.Unmarshal(lines.Bytes(), &words))
		params := weft.GetConfigKindNameParams{Ns: &words[2]}
		read := must(client.GetConfigKindNameWithResponse(ctx, weft.ConfigKind(words[0]), words[1], &params))

		// A ConfigEntry keeps the bytes that it has read. Only the struct of its kind can lose a field.
		typed := must(read.JSON200.ValueByDiscriminator())
		var entry weft.ConfigEntry
		check(entry.UnmarshalJSON(must(json.Marshal(typed))))

		written := must(client.PutConfigWithResponse(ctx, nil, entry))
		fmt.Printf("%s\n", bytes.TrimSpace(written.Body))
	}
}

func authorize(_ context.Context, request *http.Request) error {
	request.Header.Set("Authorization", "Bearer "+os.Getenv("CONSUL_HTTP_TOKEN"))
	return nil
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
