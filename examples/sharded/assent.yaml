agents:
  - postgres: {service: house, dsn-file: $CONFIG_DIR/house.dsn, operations: $CONFIG_DIR/house.yaml, max-connections: 8}
  - postgres: {service: db-1, dsn-file: $CONFIG_DIR/db-1.dsn, operations: $CONFIG_DIR/wallet.yaml, max-connections: 8}
  - postgres: {service: db-2, dsn-file: $CONFIG_DIR/db-2.dsn, operations: $CONFIG_DIR/wallet.yaml, max-connections: 8}
  - postgres: {service: db-3, dsn-file: $CONFIG_DIR/db-3.dsn, operations: $CONFIG_DIR/wallet.yaml, max-connections: 8}
