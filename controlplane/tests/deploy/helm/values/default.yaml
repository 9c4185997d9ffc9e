global: {image: registry.example/weft:0.1.0}
