accounts:
  - accessKey: imported
    secretKey: the-password-of-imported
    defaultTopicPerm: DENY
    topicPerms:
      - orders=PUB|SUB
