x-private: &private
  publicAccessBlock: {BlockPublicPolicy: true, BlockPublicAcls: true}
  ownershipControls: {Rules: [{ObjectOwnership: BucketOwnerEnforced}]}

buckets:
  - name: records
    <<: *private
    versioning: false
    objectlocking: true
    quota: 1GiB
    lifecycle:
      Rules:
        - ID: old
          Status: Enabled
          Filter:
            And: {Prefix: "a&b/", Tags: [{Key: year, Value: 007}]}
          Expiration: {Date: 2040-01-01}
    cors: |
      {"CORSRules": [{"AllowedOrigins": ["https://a.example"], "AllowedMethods": ["GET", "PUT"]}]}
    encryption:
      Rules:
        - ApplyServerSideEncryptionByDefault: {SSEAlgorithm: AES256}
    tagging:
      TagSet: [{Key: team, Value: Zoé}]
    notification:
      QueueConfigurations:
        - QueueArn: arn:minio:sqs::hook:webhook
          Events: ["s3:ObjectRemoved:*"]
          Filter: {Key: {FilterRules: [{Name: suffix, Value: .jpg}]}}
    policy:
      Version: 2012-10-17
      Statement:
        - Effect: Deny
          Principal: "*"
          Action: s3:PutObject
          Resource: arn:aws:s3:::records/frozen/*
          Condition: {Bool: {aws:SecureTransport: false}}

policies:
  - name: local
    statements:
      - actions: ["s3:*"]
        resources: ["arn:aws:s3:::records/*"]
        conditions:
          - IpAddress: |
              "aws:SourceIp": [
                "127.0.0.0/8"
              ]

users:
  - accessKey: alice
    secretKey: 00123456

groups:
  - name: staff
    members: [alice]
    policy: local, diagnostics
  - name: CN=Ops,DC=example
    policy: readonly

svcaccts:
  - accessKey: alice-reader
    secretKey: 1.2345e10
    user: alice
    policy:
      document:
        Version: 2012-10-17
        Statement: [{Effect: Allow, Action: "s3:GetObject", Resource: "arn:aws:s3:::*/*"}]
